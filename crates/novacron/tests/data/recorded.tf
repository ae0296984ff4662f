# The configuration of the Terraform state that `record-release` writes.
terraform {
  required_providers {
    novacron = { source = "novacron.local/novacron/novacron" }
  }
}

resource "novacron_security_group" "managed" {
  name = "managed"
}

resource "novacron_volume" "managed" {
  name = "managed"
  size = "1MiB"
}

resource "novacron_vm" "managed" {
  name          = "managed"
  labels        = { tier = "managed" }
  image         = "tiny"
  cpus          = 1
  memory        = "32MiB"
  desired_state = "stopped"
  disks = [
    { name = "root", size = "2MiB" },
    { name = "data", volume = novacron_volume.managed.name },
  ]
  nics = [{ network = "app", security_groups = [novacron_security_group.managed.name] }]
}

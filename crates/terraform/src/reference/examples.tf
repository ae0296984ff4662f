# The examples of the reference pages. A test applies this file. Empty lines separate the blocks.

variable "secret" {
  type      = string
  ephemeral = true
}

variable "site_token" {
  description = "What `novacron site token create` prints at the other site"
  type        = string
  ephemeral   = true
}

variable "silence_end" {
  type = string
}

resource "novacron_organization" "example" {
  name        = "acme"
  description = "Acme"
}

resource "novacron_project" "example" {
  name      = "${novacron_organization.example.name}:shop"
  placement = "spread"
}

resource "novacron_user" "example" {
  name      = "robot"
  kind      = "service"
  full_name = "Deployment"
}

resource "novacron_role" "example" {
  name        = "reader"
  permissions = ["vm:read"]
}

resource "novacron_grant" "example" {
  user    = { name = novacron_user.example.name }
  role    = novacron_role.example.name
  project = novacron_project.example.name
}

resource "novacron_token" "example" {
  name        = "ci"
  user        = { name = novacron_user.example.name }
  expires_at  = "2099-01-01T00:00:00Z"
  description = "For CI"
}

resource "novacron_join_token" "example" {
  name     = "rack"
  loopback = true
  uses     = 2
}

resource "novacron_provider" "example" {
  name                     = "corp"
  issuer                   = "https://login.example.org"
  client                   = { id = "novacron" }
  client_secret_wo         = var.secret
  client_secret_wo_version = 1
  groups_claim             = "teams"
}

resource "novacron_quota" "example" {
  name         = "project.${novacron_project.example.name}"
  hard         = { vms = 10, memory = "64GiB" }
  grace_period = "48h"
}

resource "novacron_pool" "example" {
  name = "fast"
  tier = "hot"
  cost = 0.1
}

resource "novacron_tiering_policy" "example" {
  name       = "all"
  idle_after = "1d"
}

resource "novacron_profile" "example" {
  name       = "quiet"
  cpu_weight = 50
}

resource "novacron_device_class" "example" {
  name  = "gpu"
  match = ["10DE:2236"]
}

resource "novacron_hypervisor" "example" {
  name                = "vc1"
  kind                = "vsphere"
  url                 = "https://vcenter.example.org"
  user                = "admin"
  password_wo         = var.secret
  password_wo_version = 1
}

resource "novacron_uplink" "example" {
  name      = "lan"
  nics      = ["eno2", "eno3"]
  bond      = "lacp"
  mtu       = 1500
  overrides = [{ node = "n1", nics = ["enp5s0"] }]
}

resource "novacron_bmc" "example" {
  name                = "n1"
  url                 = "redfish://bmc.example.org"
  user                = "admin"
  password_wo         = var.secret
  password_wo_version = 1
  fencing_delay       = "2m"
}

resource "novacron_address_pool" "example" {
  name   = "lan"
  ranges = [{ first = "192.0.2.100", last = "192.0.2.110" }]
}

resource "novacron_network" "example" {
  name   = "app"
  subnet = "10.10.0.0/24"
}

resource "novacron_security_group" "example" {
  name  = "web"
  rules = [{ protocol = "tcp", port = 80 }]
}

resource "novacron_group" "example" {
  name      = "apart"
  policy    = "anti-affinity"
  topology  = "node"
  preferred = true
}

resource "novacron_image" "example" {
  name   = "base"
  file   = "base.raw"
  sha256 = filesha256("base.raw")
}

resource "novacron_volume" "example" {
  name = "spare"
  size = "1GiB"
}

resource "novacron_vm" "example" {
  name                           = "web"
  labels                         = { tier = "web" }
  image                          = novacron_image.example.name
  memory                         = "512MiB"
  placement_groups               = [novacron_group.example.name]
  cloud_init_password_wo         = var.secret
  cloud_init_password_wo_version = 1
  nics = [{
    network         = novacron_network.example.name
    security_groups = [novacron_security_group.example.name]
  }]
}

resource "novacron_floating_ip" "example" {
  name = "front"
  pool = novacron_address_pool.example.name
  vm   = novacron_vm.example.name
}

resource "novacron_load_balancer" "example" {
  name       = "web"
  listeners  = [{ port = 8080, protocol = "http" }]
  backends   = [{ name = "web", port = 80, labels = { tier = "web" } }]
  protection = { idle_timeout = "2m" }
}

resource "novacron_snapshot" "example" {
  name        = "${novacron_vm.example.name}.fresh"
  vm          = novacron_vm.example.name
  description = "As installed"
}

resource "novacron_template" "example" {
  name      = "worker"
  vm_labels = { tier = "worker" }
  vm        = { image = novacron_image.example.name, memory = "256MiB" }
}

resource "novacron_scaling_group" "example" {
  name     = "workers"
  template = novacron_template.example.name
  policy   = { min = 0, max = 2 }
}

resource "novacron_repository" "example" {
  name = "vault"
  path = "/srv/backups"
}

resource "novacron_backup_key" "example" {
  name = "shop"
}

resource "novacron_backup" "example" {
  name       = "first"
  vm         = novacron_snapshot.example.vm
  repository = novacron_repository.example.name
  key        = novacron_backup_key.example.name
}

resource "novacron_backup_job" "example" {
  name       = "verify"
  operation  = "verify"
  repository = novacron_repository.example.name
  backup     = novacron_backup.example.name
}

resource "novacron_boot_test" "example" {
  name   = "first"
  backup = novacron_backup_job.example.backup
}

resource "novacron_backup_policy" "example" {
  name       = "nightly"
  repository = novacron_repository.example.name
  key        = novacron_backup_key.example.name
  paused     = true
  schedule   = { at = "02:00" }
  retention  = { daily = 7 }
}

resource "novacron_dr_plan" "example" {
  name       = "site"
  repository = novacron_repository.example.name
  vms        = [{ name = "web", order = 0 }]
}

resource "novacron_site" "example" {
  name             = "dr"
  token_wo         = var.site_token
  token_wo_version = 1
}

resource "novacron_replication" "example" {
  name     = "shop"
  site     = novacron_site.example.name
  selector = { app = "shop" }
  rpo      = "15s"
}

resource "novacron_bulk_import" "example" {
  name       = "wave"
  hypervisor = novacron_hypervisor.example.name
  folders    = ["/prod/web"]
  bandwidth  = "100MiB"
}

resource "novacron_alert_rule" "example" {
  name         = "busy"
  expr         = "rate(novacron_vm_cpu_seconds_total[5m]) > 1.5"
  for          = "5m"
  alert_labels = { team = "shop" }
}

resource "novacron_alert_route" "example" {
  name         = "chat"
  url          = "https://chat.example.org/hook"
  matchers     = { team = "shop" }
  min_severity = "info"
}

resource "novacron_silence" "example" {
  name     = "move"
  matchers = { team = "shop" }
  ends     = var.silence_end
  comment  = "Moving"
}

resource "novacron_dashboard" "example" {
  name   = "shop"
  panels = [{ title = "CPU", expr = "rate(novacron_vm_cpu_seconds_total[5m])" }]
}

resource "novacron_vm" "from_template" {
  name     = "api"
  template = novacron_template.example.name
  nics = [{
    network   = novacron_network.example.name
    ip_config = { addresses = ["10.10.0.20/24"] }
  }]
}

resource "novacron_vm" "clone" {
  name  = "staging"
  clone = novacron_vm.from_template.name
  nics  = [{ ip_config = { addresses = ["10.10.0.21/24"] } }]
}

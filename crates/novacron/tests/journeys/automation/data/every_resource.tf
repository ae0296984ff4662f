# One object of each kind. `var.second` changes a field of each kind that has a mutable one.

variable "second" { default = false }
variable "dir" {}
variable "silence_end" {}

locals {
  labels = { round = var.second ? "2" : "1" }
}

resource "novacron_organization" "main" {
  name        = "acme"
  labels      = local.labels
  description = var.second ? null : "Acme"
}

resource "novacron_project" "main" {
  name      = "${novacron_organization.main.name}:shop"
  labels    = local.labels
  placement = var.second ? "binpack" : "spread"
}

resource "novacron_user" "main" {
  name      = "robot"
  labels    = local.labels
  kind      = "service"
  full_name = var.second ? "Deployment" : null
}

resource "novacron_role" "main" {
  name        = "reader"
  labels      = local.labels
  permissions = var.second ? ["volume:read", "vm:read"] : ["vm:read"]
}

resource "novacron_grant" "main" {
  user    = { name = novacron_user.main.name }
  role    = novacron_role.main.name
  project = novacron_project.main.name
}

resource "novacron_token" "main" {
  name        = "ci"
  labels      = local.labels
  user        = { name = novacron_user.main.name }
  expires_at  = "2099-01-01T02:00:00+02:00"
  description = var.second ? "For CI" : ""
}

resource "novacron_join_token" "main" {
  name     = "rack"
  loopback = true
  uses     = 2
}

resource "novacron_provider" "main" {
  name         = "corp"
  labels       = local.labels
  issuer       = "https://127.0.0.1:1"
  client       = { id = "novacron", secret = "sesame" }
  groups_claim = var.second ? "teams" : null
}

resource "novacron_quota" "main" {
  name         = "project.${novacron_project.main.name}"
  labels       = local.labels
  hard         = { vms = var.second ? 20 : 10, memory = "65536MiB" }
  grace_period = "48h"
}

resource "novacron_pool" "main" {
  name   = "fast"
  labels = local.labels
  tier   = "hot"
  cost   = var.second ? 0.25 : 0.1
}

resource "novacron_tiering_policy" "main" {
  name       = "all"
  labels     = local.labels
  idle_after = var.second ? "3d" : 86400
}

resource "novacron_profile" "main" {
  name       = "quiet"
  labels     = local.labels
  cpu_weight = var.second ? 200 : 50
}

resource "novacron_device_class" "main" {
  name   = "gpu"
  labels = local.labels
  match  = var.second ? ["10DE:2236", "10de:2237"] : ["10DE:2236"]
}

resource "novacron_hypervisor" "main" {
  name     = "vc1"
  labels   = local.labels
  kind     = "vsphere"
  url      = var.second ? "https://127.0.0.1:2" : "https://127.0.0.1:1"
  user     = "admin"
  password = "sesame"
}

resource "novacron_uplink" "main" {
  name      = "lan"
  labels    = local.labels
  nics      = ["eno2", "eno3"]
  bond      = "lacp"
  mtu       = var.second ? 9000 : 1500
  overrides = [{ node = "n1", nics = ["enp5s0"] }]
}

resource "novacron_bmc" "main" {
  name          = "n1"
  labels        = local.labels
  url           = "redfish://127.0.0.1:1"
  user          = "admin"
  password      = "sesame"
  fencing_delay = var.second ? "5m" : "120s"
}

resource "novacron_address_pool" "main" {
  name   = "lan"
  labels = local.labels
  ranges = [{ first = "192.0.2.100", last = var.second ? "192.0.2.120" : "192.0.2.110" }]
}

resource "novacron_network" "main" {
  name   = "app"
  labels = local.labels
  subnet = var.second ? "10.10.0.0/23" : "10.10.0.0/24"
}

resource "novacron_security_group" "main" {
  name   = "web"
  labels = local.labels
  rules = concat(
    var.second ? [{ protocol = "udp", port = 53 }] : [],
    [{ protocol = "tcp", port = 80 }],
  )
}

resource "novacron_group" "main" {
  name      = "apart"
  labels    = local.labels
  policy    = "anti-affinity"
  topology  = "node"
  preferred = var.second
}

resource "novacron_image" "main" {
  name   = "base"
  labels = local.labels
  file   = "${var.dir}/base.raw"
  sha256 = filesha256("${var.dir}/base.raw")
  os     = var.second ? "Example 2" : "Example 1"
}

resource "novacron_volume" "main" {
  name   = "spare"
  labels = local.labels
  size   = var.second ? "0.5GiB" : "100MB"
}

resource "novacron_vm" "main" {
  name             = "web"
  labels           = merge(local.labels, { tier = "web" })
  image            = novacron_image.main.name
  memory           = var.second ? "1GB" : "512MiB"
  placement_groups = [novacron_group.main.name]
  cloud_init       = { password = "sesame" }
  nics = [{
    network         = novacron_network.main.name
    security_groups = [novacron_security_group.main.name]
  }]
}

resource "novacron_floating_ip" "main" {
  name   = "front"
  labels = local.labels
  pool   = novacron_address_pool.main.name
  vm     = var.second ? novacron_vm.main.name : null
}

resource "novacron_load_balancer" "main" {
  name       = "web"
  labels     = local.labels
  listeners  = [{ port = 18080, protocol = "http" }]
  backends   = [{ name = "web", port = var.second ? 8080 : 80, labels = { tier = "web" } }]
  protection = { idle_timeout = "2m" }
}

resource "novacron_snapshot" "main" {
  name        = "${novacron_vm.main.name}.fresh"
  labels      = local.labels
  vm          = novacron_vm.main.name
  description = var.second ? "As installed" : null
}

resource "novacron_template" "main" {
  name      = "worker"
  labels    = local.labels
  vm_labels = { tier = "worker" }
  vm        = { image = novacron_image.main.name, memory = var.second ? "384MiB" : "256MiB" }
}

resource "novacron_scaling_group" "main" {
  name     = "workers"
  labels   = local.labels
  template = novacron_template.main.name
  policy   = { min = 0, max = var.second ? 3 : 2 }
}

resource "novacron_repository" "main" {
  name   = "vault"
  labels = local.labels
  path   = "${var.dir}/vault"
}

resource "novacron_backup_key" "main" {
  name = "shop"
}

resource "novacron_backup" "main" {
  name       = "first"
  labels     = local.labels
  vm         = novacron_snapshot.main.vm
  repository = novacron_repository.main.name
  key        = novacron_backup_key.main.name
}

resource "novacron_backup_job" "main" {
  name       = "verify"
  operation  = "verify"
  repository = novacron_repository.main.name
  backup     = novacron_backup.main.name
}

resource "novacron_boot_test" "main" {
  name   = "first"
  backup = novacron_backup_job.main.backup
}

resource "novacron_backup_policy" "main" {
  name       = "nightly"
  labels     = local.labels
  repository = novacron_repository.main.name
  key        = novacron_backup_key.main.name
  paused     = true
  schedule   = { at = "02:00" }
  retention  = { daily = var.second ? 14 : 7 }
}

resource "novacron_dr_plan" "main" {
  name       = "site"
  labels     = local.labels
  repository = novacron_repository.main.name
  vms        = [{ name = "web", order = var.second ? 1 : 0 }]
}

resource "novacron_site" "main" {
  name   = "dr"
  labels = local.labels
  pool   = var.second ? "default" : null
}

resource "novacron_replication" "main" {
  name     = "shop"
  labels   = local.labels
  site     = novacron_site.main.name
  selector = { app = "shop" }
  rpo      = var.second ? "30s" : "15s"
}

resource "novacron_bulk_import" "main" {
  name       = "wave"
  labels     = local.labels
  hypervisor = novacron_hypervisor.main.name
  folders    = ["/prod/web"]
  bandwidth  = var.second ? "200MiB" : "100MiB"
}

resource "novacron_alert_rule" "main" {
  name         = "busy"
  labels       = local.labels
  expr         = "vector(0) > 1"
  for          = var.second ? "10m" : "300s"
  alert_labels = { team = "shop" }
}

resource "novacron_alert_route" "main" {
  name         = "chat"
  labels       = local.labels
  url          = "http://127.0.0.1:1/hook"
  matchers     = { team = "shop" }
  min_severity = var.second ? "critical" : "info"
}

resource "novacron_silence" "main" {
  name     = "move"
  labels   = local.labels
  matchers = { team = "shop" }
  ends     = var.silence_end
  comment  = var.second ? "Longer than planned" : "Moving"
}

resource "novacron_dashboard" "main" {
  name   = "shop"
  labels = local.labels
  panels = [{ title = var.second ? "Two" : "One", expr = "vector(1)" }]
}

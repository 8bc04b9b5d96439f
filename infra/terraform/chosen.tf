# A variable that is not set has the value that `regrow install --write` has written.
locals {
  declared = jsondecode(file("${path.module}/variables.json"))
  rules    = jsondecode(file("${path.module}/rules.json"))

  given_groups = [for groups in [var.groups, local.declared.groups] : groups if groups != null][0]
  groups = {
    for name, group in local.given_groups : name => {
      heal          = try(tobool(group.heal), null) == true
      repair        = try(tobool(group.repair), null) == true
      hold_launches = try(tobool(group.hold_launches), null) == true
      joins         = try(coalesce(group.joins), "by-itself")
      tags          = try({ for key, value in group.tags : key => trimspace(value) if value != null }, {})
    }
  }
  heals = anytrue([for group in local.groups : group.heal])

  # An empty value counts as not set, as for the functions. These expressions filter nothing, so that
  # one value that is unknown during the plan leaves the others known.
  given_settings = var.settings == null ? tomap(local.declared.settings) : var.settings
  settings       = { for name, value in local.given_settings : name => value == null ? "" : trimspace(value) }
  in_effect = {
    for name, value in merge(local.rules.defaults, local.settings) :
    name => value == "" ? lookup(local.rules.defaults, name, "") : value
  }
  minimal   = local.in_effect.REGROW_MONITORING == "minimal"

  thresholds = {
    for name, value in coalesce(var.thresholds, tomap(local.declared.thresholds)) :
    name => trimspace(value) if value != null
  }
  network = var.network == null ? local.declared.network : var.network
  slack   = var.slack == null ? local.declared.slack : var.slack

  parameters = {
    Mode                = local.heals ? "by-group" : "observe"
    Monitoring          = local.in_effect.REGROW_MONITORING
    AlarmEmail          = var.alarm_email == null ? local.declared.alarm_email : var.alarm_email
    SlackWorkspaceId    = try(local.slack.workspace_id, null)
    SlackChannelId      = try(local.slack.channel_id, null)
    PermissionsBoundary = var.permissions_boundary
    RolePath            = var.role_path
  }
  has_url = {
    webhook_url = nonsensitive(var.webhook_url != null && var.webhook_url != "")
    pager_url   = nonsensitive(var.pager_url != null && var.pager_url != "")
  }
}

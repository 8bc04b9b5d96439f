variable "bucket" {
  description = "An S3 bucket of yours in the cluster's region, for the functions' code and the template."
  type        = string
}

variable "groups" {
  description = <<-TEXT
    The Auto Scaling groups of the cluster's workers, by name, each with these options:
      heal           false: Regrow only observes the group
      repair         false: as the option of `regrow heal`
      hold_launches  false: as the option of `regrow heal`
      joins          by-itself: by-regrow after `regrow secure-joins`, only-regrow after its --finish
      tags           {}: tags as `regrow settings` lists them, such as { "regrow:max-age" = "30d" }
    The default is in variables.json.
  TEXT
  # With a type of objects, Terraform would drop a misspelt option without a word.
  type    = any
  default = null

  validation {
    condition = var.groups == null || try(alltrue([
      for name in keys(var.groups) : length(setsubtract(keys(var.groups[name]), ["heal", "repair", "hold_launches", "joins", "tags"])) == 0
    ]), false)
    error_message = "groups must be a map of objects, and a group has only the options heal, repair, hold_launches, joins and tags."
  }
  validation {
    condition = try(alltrue(flatten([
      for group in var.groups : [
        [for option in ["heal", "repair", "hold_launches"] : can(tobool(lookup(group, option, null)))],
        can(tostring(lookup(group, "joins", null))),
        lookup(group, "tags", null) == null || can([for key in keys(group.tags) : tostring(group.tags[key])]),
      ]
    ])), true)
    error_message = "heal, repair and hold_launches must be true or false, joins must be a string, and tags must be a map of strings."
  }
}

variable "settings" {
  description = "Settings of the functions, as `regrow settings` lists them. All others have their defaults, except for the recorded instance profiles. The default is in variables.json."
  type        = map(string)
  default     = null
}

variable "thresholds" {
  description = "Thresholds of alarms, as `regrow settings set` takes them: 90, \"above 90 for 10 min\" or \"none\". The default is in variables.json."
  type        = map(string)
  default     = null
}

variable "network" {
  description = "Where the functions run that call Kubernetes. Two empty lists mean outside of a VPC. The default is in variables.json."
  type        = object({ subnet_ids = list(string), security_group_ids = list(string) })
  default     = null

  validation {
    condition     = try((length(var.network.subnet_ids) > 0) == (length(var.network.security_group_ids) > 0), true)
    error_message = "subnet_ids and security_group_ids belong together: give both or neither."
  }
}

variable "alarm_email" {
  description = "Who gets alerts by e-mail. The default is in variables.json."
  type        = string
  default     = null

  validation {
    condition     = var.alarm_email == null || can(regex("^([^@\\s]+@[^@\\s]+)?$", var.alarm_email))
    error_message = "alarm_email must be an address such as ops@example.org."
  }
}

variable "slack" {
  description = "A Slack channel for alerts, in a workspace that Amazon Q Developer may use. The default is in variables.json."
  type        = object({ workspace_id = string, channel_id = string })
  default     = null
}

variable "webhook_url" {
  description = "An https address to which SNS sends each alert."
  type        = string
  default     = null
  sensitive   = true

  validation {
    condition     = var.webhook_url == null || can(regex("^(https://\\S+)?$", var.webhook_url))
    error_message = "webhook_url must begin with https://."
  }
  validation {
    condition     = !try(startswith(var.webhook_url, "https://hooks.slack.com/"), false)
    error_message = "webhook_url is a URL of Slack, which cannot subscribe to SNS. Use the variable slack."
  }
}

variable "pager_url" {
  description = "The URL of a pager's CloudWatch integration, such as PagerDuty's. It gets urgent alerts."
  type        = string
  default     = null
  sensitive   = true

  validation {
    condition     = var.pager_url == null || can(regex("^(https://\\S+)?$", var.pager_url))
    error_message = "pager_url must begin with https://."
  }
}

variable "permissions_boundary" {
  description = "The ARN of the policy that bounds each of Regrow's roles."
  type        = string
  default     = null
}

variable "role_path" {
  description = "The IAM path of Regrow's roles, such as /platform/."
  type        = string
  default     = null
}

variable "tags" {
  description = "Tags of the stack. CloudFormation gives them to its resources."
  type        = map(string)
  default     = {}
}

variable "allow_downgrade" {
  description = "Also replace a newer version of Regrow."
  type        = bool
  default     = false
}

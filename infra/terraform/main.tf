# `regrow install --write` replaces this folder. Set variables instead of changing it.

terraform {
  required_version = ">= 1.11"
  required_providers {
    aws = {
      source  = "hashicorp/aws"
      version = ">= 6.0"
    }
  }
}

data "aws_partition" "this" {}
data "aws_region" "this" {}
data "aws_caller_identity" "this" {}

locals {
  written  = jsondecode(file("${path.module}/installation.json"))
  template = jsondecode(file("${path.module}/../regrow.json"))
  code     = "${path.module}/../functions.zip"

  variables = {
    for name, value in merge(local.settings, { (local.written.thresholds_variable) = local.changed_of_machines }) :
    name => value if value != "" || (contains(local.written.kept_setting_names, name) && lookup(local.given_settings, name, null) != null)
  }
  replaced_variables = setsubtract(concat(keys(local.rules.settings), [local.written.thresholds_variable]), local.written.kept_setting_names)
  functions = {
    for name, resource in local.template.Resources : name => merge(resource, {
      Properties = merge(
        resource.Properties,
        {
          Code = { S3Bucket = var.bucket, S3Key = aws_s3_object.code.key }
          Environment = {
            Variables = merge({
              for key, value in resource.Properties.Environment.Variables : key => value
              if !contains(local.replaced_variables, key)
            }, local.variables)
          }
        },
        {
          for key in ["VpcConfig"] : key => { SubnetIds = local.network.subnet_ids, SecurityGroupIds = local.network.security_group_ids }
          if contains(local.written.functions_in_vpc, name) && (can(resource.Properties.VpcConfig) || length(local.network.subnet_ids) > 0)
        },
      )
    }) if resource.Type == "AWS::Lambda::Function"
  }
  packaged = jsonencode(merge(local.template, {
    Resources = merge(
      { for name, resource in local.template.Resources : name => resource if !can(local.written.monitoring[name]) },
      local.functions,
      local.alarms,
      { Dashboard = local.dashboard },
    )
  }))
}

# CloudFormation notices a new file only by a new address. So each key has its file's hash.
resource "aws_s3_object" "code" {
  bucket = var.bucket
  key    = "regrow/${local.written.cluster}/${filesha256(local.code)}.zip"
  source = local.code

  # S3 allows an object only ten tags.
  override_provider {
    default_tags {
      tags = {}
    }
  }
  lifecycle {
    # An update that fails goes back to the old code.
    create_before_destroy = true
    # The path differs between computers, and the key already says whether the file does.
    ignore_changes = [source]

    precondition {
      condition     = local.written.account == data.aws_caller_identity.this.account_id && local.written.region == data.aws_region.this.region
      error_message = "These files were written for the account ${local.written.account} in ${local.written.region}, but the provider uses ${data.aws_caller_identity.this.account_id} in ${data.aws_region.this.region}."
    }
    precondition {
      condition     = length(local.problems) + length(local.overwritten) == 0
      error_message = join("\n", concat(local.problems, local.overwritten))
    }
  }
}

resource "aws_s3_object" "template" {
  bucket  = var.bucket
  key     = "regrow/${local.written.cluster}/${sha256(local.packaged)}.json"
  content = local.packaged

  override_provider {
    default_tags {
      tags = {}
    }
  }
  lifecycle {
    create_before_destroy = true
  }
}

resource "aws_cloudformation_stack" "regrow" {
  name         = local.written.stack
  template_url = "https://s3.${data.aws_region.this.region}.${data.aws_partition.this.dns_suffix}/${var.bucket}/${aws_s3_object.template.key}"
  capabilities = ["CAPABILITY_NAMED_IAM"]
  tags         = var.tags
  parameters = {
    for name, parameter in local.template.Parameters :
    name => lookup(local.parameters, name, null) == null ? parameter.Default : local.parameters[name]
  }

  # The functions renew their tokens, and would otherwise create them again during a destroy.
  depends_on = [aws_ssm_parameter.token]
}

# The URL may have a password, so it is no parameter of the stack.
resource "aws_sns_topic_subscription" "webhook" {
  count     = local.has_url.webhook_url ? 1 : 0
  topic_arn = aws_cloudformation_stack.regrow.outputs["TopicArn"]
  protocol  = "https"
  endpoint  = var.webhook_url
}

# The apply fails unless the pager confirms, because nobody would notice the missing pages.
resource "aws_sns_topic_subscription" "pager" {
  count                  = local.has_url.pager_url ? 1 : 0
  topic_arn              = "${aws_cloudformation_stack.regrow.outputs["TopicArn"]}${local.written.pager_topic_suffix}"
  protocol               = "https"
  endpoint               = var.pager_url
  endpoint_auto_confirms = true
}

# `regrow install --renew` writes the tokens. They are named here so that a destroy deletes them.
# The value is write-only, so no token gets into the state.
resource "aws_ssm_parameter" "token" {
  for_each         = toset(local.written.token_parameters)
  name             = each.key
  type             = "SecureString"
  value_wo         = "{}"
  value_wo_version = 1

  depends_on = [aws_s3_object.code]
}

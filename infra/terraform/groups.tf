locals {
  stage_tags = {
    for name, group in local.groups : name => merge(
      local.written.tags.always,
      local.written.tags[group.repair ? "repair" : group.heal ? "heal" : "observe"],
      group.hold_launches ? local.written.tags.hold_launches : {},
      group.joins == "only-regrow" ? {} : { (local.written.joins_tag) = group.joins },
    )
  }
  # Without its repair tags, a healed group is repaired. Terraform deletes before it updates, so a
  # group that returns to observing keeps them.
  kept_tags = {
    for name in keys(local.groups) : name => {
      for key, older in local.written.older_tags : key => local.written.tags.heal[key]
      if contains(local.having[older], name) || (contains(local.having[key], name) && contains(local.having[local.written.owner_tag], name))
    }
  }
  group_tags = { for name, group in local.groups : name => merge(local.kept_tags[name], local.stage_tags[name], group.tags) }
  # For the same reason, a tag with an older name stays until a plan finds its successor in place.
  older_tags = {
    for name, tags in local.group_tags : name => {
      for key, older in local.written.older_tags : older => tags[key]
      if contains(local.having[older], name) && !(contains(local.having[key], name) && contains(local.having[local.written.owner_tag], name))
    }
  }
  overwritten = flatten([
    for name, group in local.groups : [
      for key in keys(local.written.older_tags) :
      "${name} has the tag ${key}, which this module did not set and would overwrite. Give its value in groups[${jsonencode(name)}].tags."
      if contains(local.having[key], name) && !contains(local.having[local.written.owner_tag], name) && !can(group.tags[key])
    ]
  ])
  having = { for key, found in data.aws_autoscaling_groups.having : key => found.names }

  all_tags = merge([
    for group, tags in local.group_tags : {
      for key, value in merge(tags, local.older_tags[group]) : "${group} ${key}" => { group = group, key = key, value = value }
    }
  ]...)
  machine_tags = {
    for name, tags in local.stage_tags : name => { for key in local.written.machine_tag_keys : key => tags[key] }
  }
  alive = ["pending", "running", "stopping", "stopped"]
}

# This fails the plan if a group does not exist.
data "aws_autoscaling_group" "this" {
  for_each = local.groups
  name     = each.key
}

# The provider's ignore_tags hides tags from the data source above, but not from a filter.
data "aws_autoscaling_groups" "having" {
  for_each = toset(flatten([local.written.owner_tag, keys(local.written.older_tags), values(local.written.older_tags)]))

  filter {
    name   = "tag-key"
    values = [each.key]
  }
}

# This lists the tags that `regrow settings set` must leave alone. One word stands for all rules
# about conditions, because a value has at most 256 characters.
resource "aws_autoscaling_group_tag" "owner" {
  for_each               = local.group_tags
  autoscaling_group_name = each.key

  tag {
    key                 = local.written.owner_tag
    value               = join(" ", distinct([for key in concat(keys(local.written.older_tags), keys(each.value)) : try(split(":", key)[1], key)]))
    propagate_at_launch = false
  }
  depends_on = [aws_cloudformation_stack.regrow]
}

# These say how Regrow acts. They come before the tags that let it act, and go after them.
resource "aws_autoscaling_group_tag" "first" {
  for_each               = { for id, tag in local.all_tags : id => tag if !contains(local.written.later_tag_keys, tag.key) }
  autoscaling_group_name = each.value.group

  tag {
    key                 = each.value.key
    value               = each.value.value
    propagate_at_launch = false
  }
  depends_on = [aws_autoscaling_group_tag.owner]
}

resource "aws_autoscaling_group_tag" "this" {
  for_each               = { for id, tag in local.all_tags : id => tag if contains(local.written.later_tag_keys, tag.key) }
  autoscaling_group_name = each.value.group

  tag {
    key                 = each.value.key
    value               = each.value.value
    propagate_at_launch = contains(local.written.machine_tag_keys, each.value.key)
  }
  depends_on = [aws_autoscaling_group_tag.first, aws_ec2_tag.machine]
}

# Regrow completes no hook of a group that it only observes, so hooks come after the tags.
resource "aws_autoscaling_lifecycle_hook" "this" {
  for_each = merge([
    for name, group in local.groups : {
      for option, hook in local.written.hooks : "${name} ${hook.name}" => merge(hook, { group = name })
      if group[option]
    }
  ]...)
  autoscaling_group_name = each.value.group
  name                   = each.value.name
  lifecycle_transition   = each.value.transition
  heartbeat_timeout      = each.value.timeout_s
  default_result         = "CONTINUE"

  depends_on = [aws_autoscaling_group_tag.this]
}

# Regrow's rights on a machine depend on the machine's tags, and a group tags only new machines. So
# this module tags those that lack a tag, and marks them as its own. It leaves all others alone, so
# that a group can scale without changing the plan.
data "aws_instances" "all" {
  for_each             = local.groups
  instance_tags        = { "aws:autoscaling:groupName" = each.key }
  instance_state_names = local.alive
}

data "aws_instances" "tagged" {
  for_each             = local.groups
  instance_tags        = merge(local.machine_tags[each.key], { "aws:autoscaling:groupName" = each.key })
  instance_state_names = local.alive
}

data "aws_instances" "marked" {
  for_each             = local.groups
  instance_tags        = merge(local.written.tags.mark, { "aws:autoscaling:groupName" = each.key })
  instance_state_names = concat(local.alive, ["shutting-down", "terminated"])
}

resource "aws_ec2_tag" "machine" {
  for_each = merge(flatten([
    for group, tags in local.machine_tags : [
      for id in setunion(
        setsubtract(data.aws_instances.all[group].ids, data.aws_instances.tagged[group].ids),
        data.aws_instances.marked[group].ids,
        ) : {
        for key, value in merge(tags, local.written.tags.mark) : "${id} ${key}" => { id = id, key = key, value = value }
      }
    ]
  ])...)
  resource_id = each.value.id
  key         = each.value.key
  value       = each.value.value

  depends_on = [aws_cloudformation_stack.regrow]
}

# `problems` has a sentence for each wrong value, and fails the plan in main.tf.
# Regrow writes rules.json from the definitions that its functions use.
locals {
  declared_tags = flatten([
    for name, group in local.groups : [
      for key, value in group.tags : {
        subject = "groups[${jsonencode(name)}].tags[${jsonencode(key)}]"
        key     = key
        value   = value
        # This is TYPE, or TYPE and REASON, for a rule about a Node condition.
        condition = try(regex("^${local.rules.tag_names.rule}([^\\s:]+)(?::[^\\s:]+)?$", key)[0], null)
      }
    ]
  ])
  variable_of = {
    SlackWorkspaceId    = "slack.workspace_id"
    SlackChannelId      = "slack.channel_id"
    PermissionsBoundary = "permissions_boundary"
    RolePath            = "role_path"
  }

  values = flatten([
    [
      for name, value in local.settings : { subject = "settings.${name}", value = value, rule = local.rules.settings[name] }
      if value != "" && can(local.rules.settings[name])
    ],
    [
      for name, value in local.thresholds : { subject = "thresholds.${name}", value = value, rule = local.rules.thresholds[name].rule }
      if can(local.rules.thresholds[name])
    ],
    [for tag in local.declared_tags : merge(tag, { rule = local.rules.tags[tag.key] }) if can(local.rules.tags[tag.key])],
    [for tag in local.declared_tags : merge(tag, { rule = local.rules.condition_rule }) if tag.condition != null],
    [
      for tag in local.declared_tags : [
        for type in tag.key == local.rules.tag_names.conditions ? regexall("\\S+", tag.value) : compact([tag.condition]) :
        { subject = "A condition in ${tag.subject}", value = type, rule = local.rules.condition_name }
      ]
    ],
    [
      for name, subject in local.variable_of : { subject = subject, value = local.parameters[name], rule = local.rules.parameters[name] }
      if local.parameters[name] != null
    ],
  ])
  wrong_values = [
    for one in local.values : one
    if !contains(one.rule.words, one.value) && !try(alltrue(flatten([
      can(regex("^(?:${one.rule.pattern})$", one.value)),
      [for pattern in one.rule.never : length(regexall(pattern, one.value)) == 0],
      [
        for found in [for pattern in one.rule.distinct : flatten(regexall(pattern, one.value))] :
        length(found) == length(distinct(found))
      ],
      [
        for range in one.rule.numbers : [
          for number in flatten(regexall(range.pattern, one.value)) :
          number >= range.lowest && number <= range.highest && number % range.step == 0
        ]
      ],
    ])), false)
  ]
  wrong_pauses = [
    for tag in local.declared_tags : merge(tag, { rule = local.rules.tags[tag.key] })
    if tag.key == local.rules.tag_names.pause &&
    try(timecmp(split(" ", tag.value)[0], timeadd(plantimestamp(), local.rules.longest_pause)) > 0, true)
  ]
  drain_s = local.in_effect.REGROW_DRAIN_DEADLINE_S

  problems = distinct(flatten([
    [
      for one in concat(local.wrong_values, local.wrong_pauses) :
      "${one.subject} is ${jsonencode(one.value)}; it must ${one.rule.must}."
    ],
    [
      for name in setsubtract(keys(local.settings), keys(local.rules.settings)) :
      "No such setting, or one that this module chooses: ${name}. `regrow settings` lists them."
    ],
    [
      for name in setsubtract(keys(local.thresholds), keys(local.rules.thresholds)) :
      "No such threshold: ${name}. There are ${join(", ", keys(local.rules.thresholds))}."
    ],
    [
      for tag in local.declared_tags :
      "No such tag: ${tag.subject}. There are ${join(", ", keys(local.rules.tags))} and ${local.rules.tag_names.rule}TYPE[:REASON]."
      if tag.condition == null && !can(local.rules.tags[tag.key])
    ],
    [
      for tag in local.declared_tags : "${tag.subject} is too long; a tag has at most 128 characters in its name and 256 in its value."
      if length(tag.key) > 128 || length(tag.value) > 256
    ],
    [
      for name, older in local.rules.older_names : "settings.${name} and its older name ${older} differ; set only ${name}."
      if length(distinct([
        for value in compact([lookup(local.settings, name, ""), lookup(local.settings, older, "")]) :
        replace(value, "/${local.rules.same_without}/", "")
      ])) > 1
    ],
    [
      for name in local.rules.shorter_than_drain :
      "settings.${name} is ${local.in_effect[name]}; it must be less than REGROW_DRAIN_DEADLINE_S, which is ${local.drain_s}."
      if try(local.in_effect[name] >= local.drain_s, false)
    ],
    local.heals && try(local.drain_s > local.rules.longest_drain_s, false) ? [
      "settings.REGROW_DRAIN_DEADLINE_S is ${local.drain_s}; it must be at most ${local.rules.longest_drain_s}, because the lifecycle hook holds a machine no longer."
    ] : [],
    local.minimal && alltrue([for name, one in local.rules.thresholds : lookup(local.thresholds, name, "") == "none" if one.minimal]) ? [
      "Minimal monitoring would have no alarm, because thresholds removes those about Regrow itself. Keep at least Sweeps."
    ] : [],
    [
      for name, group in local.groups : [
        group.heal || !(group.repair || group.hold_launches) ? [] : ["${name}: repair and hold_launches need heal = true."],
        contains(["by-itself", "by-regrow", "only-regrow"], group.joins) ? [] : ["${name}: joins must be by-itself, by-regrow or only-regrow."],
        group.heal || group.joins == "by-itself" ? [] : ["${name}: Machines that join through Regrow need heal = true, or none of them could join."],
      ]
    ],
    [
      for name in local.declared.secret_variables :
      "The cluster file has a URL for ${name}, which is secret and so is not in these files. Set that variable."
      if !local.has_url[name]
    ],
  ]))
}

# The alarms and the dashboard as the template has them by default, with the chosen thresholds.
locals {
  removed = [for name, value in local.thresholds : name if value == "none"]
  typed = {
    for name, default in local.rules.thresholds :
    name => try(regex("^${default.rule.pattern}$", local.thresholds[name]), [null, null])
  }
  numbers = {
    for name, default in local.rules.thresholds : name => {
      bound   = tonumber(coalesce(local.typed[name][0], default.bound))
      minutes = tonumber(coalesce(local.typed[name][1], default.minutes))
    }
  }
  changed = {
    for name, default in local.rules.thresholds :
    name => merge(default, local.numbers[name], { new_text = format(default.format, local.numbers[name].bound, local.numbers[name].minutes) })
    if local.numbers[name].bound != default.bound || local.numbers[name].minutes != default.minutes
  }

  default_alarms = { for name in keys(local.rules.thresholds) : name => local.written.monitoring["${name}Alarm"] }
  alarms = {
    for name, alarm in local.default_alarms : "${name}Alarm" => merge(alarm, {
      Properties = merge(alarm.Properties, [
        for one in try([local.changed[name]], []) : merge(
          { Threshold = one.bound, AlarmDescription = replace(alarm.Properties.AlarmDescription, one.text, one.new_text) },
          one.summed ? { Period = 60 * one.minutes } : { EvaluationPeriods = one.minutes / one.period_min },
        )
      ]...)
    }) if !contains(local.removed, name)
  }

  removed_alarms = [for name, alarm in local.default_alarms : alarm.Properties.AlarmName if contains(local.removed, name)]
  widgets = [
    for widget in jsondecode(local.written.monitoring.Dashboard.Properties.DashboardBody).widgets : merge(widget, {
      properties = merge(
        widget.properties,
        try({ alarms = [for arn in widget.properties.alarms : arn if !contains(local.removed_alarms, regex("[^:]*$", arn))] }, {}),
        try({ metrics = [for series in widget.properties.metrics : series if !contains(local.removed, series[length(series) - 1].label)] }, {}),
        [
          for one in try([local.changed[widget.properties.title]], []) : merge(
            { annotations = { horizontal = [{ label = one.new_text, value = one.bound }] } },
            one.summed ? { period = 60 * one.minutes } : {},
          )
        ]...
      )
    }) if !contains(local.removed, try(widget.properties.title, ""))
  ]
  dashboard = merge(local.written.monitoring.Dashboard, {
    Properties = merge(local.written.monitoring.Dashboard.Properties, {
      # CloudWatch refuses a widget that shows nothing.
      DashboardBody = jsonencode({
        widgets = [for widget in local.widgets : widget if length(try(widget.properties.metrics, widget.properties.alarms, ["text"])) > 0]
      })
    })
  })

  # The sweep sends no alert about these, because machines report by the default thresholds.
  changed_of_machines = join(",", [
    for name, default in local.rules.thresholds : name
    if default.of_machines && (contains(local.removed, name) || (can(local.changed[name]) && !local.minimal))
  ])
}

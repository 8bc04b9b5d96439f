locals {
  healed  = [for name, group in local.groups : data.aws_autoscaling_group.this[name] if group.heal]
  tagging = "--region ${local.written.region} --tags Key=${local.written.cluster_tag},Value=${local.written.cluster}"
}

output "manifests" {
  description = "The files with Regrow's permissions in the cluster. Apply them before this module."
  value = [
    for name in compact(["observe", local.heals ? "heal" : "", local.heals && local.in_effect.REGROW_MARK_PODS == "yes" ? "mark-pods" : ""]) :
    "${dirname(path.module)}/${name}.yaml"
  ]
}

output "load_balancer_commands" {
  description = "Run these once, so that Regrow may deregister machines. The provider has no resource for one tag of a load balancer."
  value = distinct(flatten([
    for group in local.healed : [
      [for arn in group.target_group_arns : "aws elbv2 add-tags --resource-arns ${arn} ${local.tagging}"],
      [for name in group.load_balancers : "aws elb add-tags --load-balancer-names ${name} ${local.tagging}"],
    ]
  ]))
}

output "alert_topic_arn" {
  description = "The SNS topic of alerts and alarms."
  value       = aws_cloudformation_stack.regrow.outputs["TopicArn"]
}

output "read_policy_arn" {
  description = "Attach it to whoever may ask Regrow and change nothing."
  value       = aws_cloudformation_stack.regrow.outputs["ReadPolicyArn"]
}

output "stack_outputs" {
  description = "All outputs of the stack: queues, table and roles."
  value       = aws_cloudformation_stack.regrow.outputs

  # No resource can have this condition, because it reads the stack as it is before the change.
  precondition {
    condition     = var.allow_downgrade || !local.is_downgrade
    error_message = "${local.written.cluster} has Regrow ${local.versions.installed}, which is newer than these files (${local.versions.written}). Get the newer files, or go back with allow_downgrade = true."
  }
}

# Each role of a pod has these statements. They protect all clusters of Regrow in the account.

- Effect: Deny
  Action: "*"
  Resource: "*"
  Condition:
    StringEquals: {"aws:ResourceTag/regrow:role": control-plane}

# The EBS driver, the load balancer controller and the cluster autoscaler need these exceptions.
- Effect: Deny
  NotAction:
    - ec2:AttachVolume
    - ec2:DetachVolume
    - ec2:CreateSecurityGroup
    - ec2:GetSecurityGroupsForVpc
    - ec2:ValidateSecurityGroupQuotasForInterface
    - ec2:Describe*
    - autoscaling:SetDesiredCapacity
    - autoscaling:TerminateInstanceInAutoScalingGroup
  Resource: "*"
  Condition:
    "Null": {"aws:ResourceTag/regrow:cluster": "false"}

- Effect: Deny
  Action: "*"
  Resource:
    - !Sub arn:${AWS::Partition}:cloudformation:*:*:stack/regrow-*
    - !Sub arn:${AWS::Partition}:cloudwatch:*:*:alarm:regrow-*
    - !Sub arn:${AWS::Partition}:dynamodb:*:*:table/regrow-*
    - !Sub arn:${AWS::Partition}:events:*:*:rule/regrow-*
    - !Sub arn:${AWS::Partition}:iam::*:role/*regrow-*
    - !Sub arn:${AWS::Partition}:lambda:*:*:function:regrow-*
    - !Sub arn:${AWS::Partition}:logs:*:*:log-group:/aws/lambda/regrow-*
    - !Sub arn:${AWS::Partition}:s3:::regrow-*
    - !Sub arn:${AWS::Partition}:sns:*:*:regrow-*
    - !Sub arn:${AWS::Partition}:sqs:*:*:regrow-*
    - !Sub arn:${AWS::Partition}:ssm:*:*:document/regrow-*
    - !Sub arn:${AWS::Partition}:ssm:*:*:parameter/regrow*
    # The right to read a path includes everything below it.
    - !Sub arn:${AWS::Partition}:ssm:*:*:parameter/
    # The API's listener has no tags. CloudFormation begins a load balancer's name with the stack's.
    - !Sub arn:${AWS::Partition}:elasticloadbalancing:*:*:listener/*/regro*

# Otherwise a role could make a stronger one, or lend one to an instance.
- Effect: Deny
  NotAction: [iam:Get*, iam:List*, iam:CreateServiceLinkedRole, sts:*]
  Resource:
    - !Sub arn:${AWS::Partition}:iam::*:role/*
    - !Sub arn:${AWS::Partition}:iam::*:policy/*
    - !Sub arn:${AWS::Partition}:iam::*:user/*
    - !Sub arn:${AWS::Partition}:iam::*:group/*
    - !Sub arn:${AWS::Partition}:iam::*:instance-profile/*
    - !Sub arn:${AWS::Partition}:iam::*:oidc-provider/*
    - !Sub arn:${AWS::Partition}:iam::*:saml-provider/*

# For these actions, neither a name nor a tag shows what belongs to Regrow.
- Effect: Deny
  Action:
    - arc-zonal-shift:*
    - ec2:CreateLaunchTemplateVersion
    - ec2:DeleteLaunchTemplate*
    - ec2:ModifyLaunchTemplate
    - ec2:DeregisterImage
    - ec2:DisableImage
    - lambda:*EventSourceMapping
    - ssm:CancelCommand
    - ssm:CreateAssociation*
    - ssm:UpdateAssociation
  Resource: "*"

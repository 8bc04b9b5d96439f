# Indented by one space, because CloudFormation takes at most 51,200 bytes.
# docs/security.md says what each role is for. `Resource: "*"` without a condition is for actions
# that have no resource-level permissions.
AWSTemplateFormatVersion: "2010-09-09"
Description: >-
 The queues, table, topic and roles of Regrow's functions for one cluster. Chalice deploys the functions.

Parameters:
 ClusterName:
  Type: String
  AllowedPattern: "^[a-z][a-z0-9-]{0,27}$"
  ConstraintDescription: a lower-case letter, then up to 27 lower-case letters, digits or hyphens
 AlarmEmail:
  Type: String
  Default: ""
  Description: Who gets alerts, if anyone.
 Mode:
  Type: String
  Default: heal
  AllowedValues: [heal, by-group, observe]
  Description: Act in all groups, in those tagged regrow:mode=heal, or in none.
 ExistingCluster:
  Type: String
  Default: "no"
  AllowedValues: ["no", "yes", "files"]
  Description: Whether others made the cluster, and whether `regrow install --write` wrote this.
 ProtectsControlPlanes:
  Type: String
  Default: "no"
  AllowedValues: ["no", "yes"]
  Description: Set by `regrow protect`. The functions may run documents on control planes.
 SlackWorkspaceId:
  Type: String
  Default: ""
  AllowedPattern: "^([0-9A-Z]{1,255})?$"
  ConstraintDescription: the workspace's id, such as T012AB, or nothing
  Description: A workspace authorised in the console of Amazon Q Developer in chat applications.
 SlackChannelId:
  Type: String
  Default: ""
  AllowedPattern: "^([A-Za-z0-9]{1,255})?$"
  ConstraintDescription: the channel's id, such as C012AB, or nothing
  Description: The channel there that is told.
 PermissionsBoundary:
  Type: String
  Default: ""
  AllowedPattern: "^(arn:aws[a-z-]*:iam::([0-9]{12}|aws):policy/[!-~]+)?$"
  ConstraintDescription: the ARN of an IAM policy
 RolePath:
  Type: String
  Default: /
  AllowedPattern: "^/([!-~]{1,510}/)?$"
  ConstraintDescription: a path that begins and ends with a slash, such as /platform/
  Description: It cannot change later.

Conditions:
 HasBoundary: !Not [!Equals [!Ref PermissionsBoundary, ""]]
 HasRolePath: !Not [!Equals [!Ref RolePath, /]]
 OnlyObserves: !Equals [!Ref Mode, observe]
 HealsByGroup: !Equals [!Ref Mode, by-group]
 IsInstalled: !Not [!Equals [!Ref ExistingCluster, "no"]]
 IsCreated: !Equals [!Ref ExistingCluster, "no"]
 Protects: !And [!Not [!Equals [!Ref ExistingCluster, "no"]], !Equals [!Ref ProtectsControlPlanes, "yes"]]
 Restores: !Or [!Equals [!Ref ExistingCluster, "no"], !Equals [!Ref ProtectsControlPlanes, "yes"]]
 SendsNoCommands: !And [!Equals [!Ref Mode, observe], !Equals [!Ref ProtectsControlPlanes, "no"]]
 HasAlarmEmail: !Not [!Equals [!Ref AlarmEmail, ""]]
 HasSlack: !And [!Not [!Equals [!Ref SlackWorkspaceId, ""]], !Not [!Equals [!Ref SlackChannelId, ""]]]

Resources:
 # Each machine has its own message group, so its passes run in turn.
 PassQueue:
  Type: AWS::SQS::Queue
  Properties:
   QueueName: !Sub regrow-${ClusterName}-pass.fifo
   FifoQueue: true
   # The same machine may need another pass within five minutes.
   ContentBasedDeduplication: false
   # A pass ends within 30 s. After a crash, the next pass begins when this time is over.
   VisibilityTimeout: 40
   MessageRetentionPeriod: 86400
   SqsManagedSseEnabled: true
   RedrivePolicy:
    deadLetterTargetArn: !GetAtt PassDeadQueue.Arn
    maxReceiveCount: 5

 PassDeadQueue:
  Type: AWS::SQS::Queue
  Properties:
   QueueName: !Sub regrow-${ClusterName}-pass-dead.fifo
   FifoQueue: true
   MessageRetentionPeriod: 1209600
   SqsManagedSseEnabled: true

 # Hooks cannot send to a FIFO queue, and a FIFO queue cannot delay a single message.
 InboxQueue:
  Type: AWS::SQS::Queue
  Properties:
   QueueName: !Sub regrow-${ClusterName}-inbox
   # The function ends within 20 s.
   VisibilityTimeout: 40
   MessageRetentionPeriod: 86400
   SqsManagedSseEnabled: true
   RedrivePolicy:
    deadLetterTargetArn: !GetAtt InboxDeadQueue.Arn
    maxReceiveCount: 5

 InboxDeadQueue:
  Type: AWS::SQS::Queue
  Properties:
   QueueName: !Sub regrow-${ClusterName}-inbox-dead
   MessageRetentionPeriod: 1209600
   SqsManagedSseEnabled: true

 # Topics and rules of this account may send. Auto Scaling sends with InboxSenderRole.
 InboxPolicy:
  Type: AWS::SQS::QueuePolicy
  Properties:
   Queues: [!Ref InboxQueue]
   PolicyDocument:
    Version: "2012-10-17"
    Statement:
    - Effect: Allow
      Principal: {Service: [sns.amazonaws.com, events.amazonaws.com]}
      Action: sqs:SendMessage
      Resource: !GetAtt InboxQueue.Arn
      Condition:
       ArnLike:
        aws:SourceArn:
        - !Sub arn:${AWS::Partition}:sns:${AWS::Region}:${AWS::AccountId}:*
        - !Sub arn:${AWS::Partition}:events:${AWS::Region}:${AWS::AccountId}:rule/*
    - Effect: Deny
      Principal: "*"
      Action: sqs:ReceiveMessage
      Resource: !GetAtt InboxQueue.Arn
      Condition:
       ArnNotLike:
        aws:PrincipalArn: !Sub arn:${AWS::Partition}:iam::${AWS::AccountId}:role/*regrow-${ClusterName}-intake

 # ReadOnlyAccess could receive a message, and so hold up its machine.
 PassPolicy:
  Type: AWS::SQS::QueuePolicy
  Properties:
   Queues: [!Ref PassQueue]
   PolicyDocument:
    Version: "2012-10-17"
    Statement:
    - Effect: Deny
      Principal: "*"
      Action: sqs:ReceiveMessage
      Resource: !GetAtt PassQueue.Arn
      Condition:
       ArnNotLike:
        aws:PrincipalArn: !Sub arn:${AWS::Partition}:iam::${AWS::AccountId}:role/*regrow-${ClusterName}-remediate

 EventRule:
  Type: AWS::Events::Rule
  DependsOn: InboxPolicy
  Properties:
   Name: !Sub regrow-${ClusterName}-events
   Description: What may call for a look at a machine
   Targets:
   - {Id: inbox, Arn: !GetAtt InboxQueue.Arn}
   EventPattern:
    $or:
    - source: [aws.arc-zonal-shift]
    - source: [aws.autoscaling]
      detail-type: [EC2 Instance-launch Lifecycle Action, EC2 Instance-terminate Lifecycle Action]
      detail:
       LifecycleTransition: ["autoscaling:EC2_INSTANCE_LAUNCHING", "autoscaling:EC2_INSTANCE_TERMINATING"]
    - source: [aws.autoscaling]
      detail-type:
      - EC2 Instance Launch Successful
      - EC2 Instance Launch Unsuccessful
      - EC2 Instance Terminate Successful
      - EC2 Instance Terminate Unsuccessful
    - source: [aws.ec2]
      detail-type: [EC2 Instance State-change Notification]
      detail:
       state: [running, shutting-down, terminated, stopping, stopped]
    - source: [aws.ec2]
      detail-type:
      - EC2 Spot Instance Interruption Warning
      - EC2 Capacity Reservation Instance Interruption Warning
      - EC2 Instance Rebalance Recommendation
    - source: [aws.health]
      detail-type: [AWS Health Event]
      detail:
       service: [EC2]
       eventTypeCategory: [scheduledChange]
    - source: [aws.cloudwatch]
      detail-type: [CloudWatch Alarm State Change]
      detail:
       state: {value: [ALARM]}
       configuration: {metrics: {metricStat: {metric: {dimensions: {InstanceId: [{prefix: i-}]}}}}}

 Table:
  Type: AWS::DynamoDB::Table
  UpdateReplacePolicy: Retain
  DeletionPolicy: Delete
  Properties:
   TableName: !Sub regrow-${ClusterName}
   BillingMode: PAY_PER_REQUEST
   AttributeDefinitions:
   - {AttributeName: pk, AttributeType: S}
   - {AttributeName: sk, AttributeType: S}
   KeySchema:
   - {AttributeName: pk, KeyType: HASH}
   - {AttributeName: sk, KeyType: RANGE}
   TimeToLiveSpecification: {AttributeName: expires_at, Enabled: true}
   PointInTimeRecoverySpecification: {PointInTimeRecoveryEnabled: true}

 Topic:
  Type: AWS::SNS::Topic
  Properties:
   TopicName: !Sub regrow-${ClusterName}-alarms

 # Alarms report OK here, and `intake` filters that.
 ClearedTopic:
  Type: AWS::SNS::Topic
  Properties:
   TopicName: !Sub regrow-${ClusterName}-alarms-cleared

 PagerTopic:
  Type: AWS::SNS::Topic
  Properties:
   TopicName: !Sub regrow-${ClusterName}-alarms-pager

 ClearedSubscription:
  Type: AWS::SNS::Subscription
  Properties:
   TopicArn: !Ref ClearedTopic
   Protocol: sqs
   Endpoint: !GetAtt InboxQueue.Arn

 TopicSubscription:
  Type: AWS::SNS::Subscription
  Condition: HasAlarmEmail
  Properties:
   TopicArn: !Ref Topic
   Protocol: email
   Endpoint: !Ref AlarmEmail

 SlackChannel:
  Type: AWS::Chatbot::SlackChannelConfiguration
  Condition: HasSlack
  Properties:
   # Keep the name: AWS allows one configuration for each channel.
   ConfigurationName: !Sub regrow-${ClusterName}
   SlackWorkspaceId: !Ref SlackWorkspaceId
   SlackChannelId: !Ref SlackChannelId
   SnsTopicArns: [!Ref Topic]
   IamRoleArn: !GetAtt SlackRole.Arn
   # Without this policy, the channel would have administrator access.
   GuardrailPolicies: [!Sub "arn:${AWS::Partition}:iam::aws:policy/AWSDenyAll"]

 SlackRole:
  Type: AWS::IAM::Role
  Condition: HasSlack
  Properties:
   RoleName: !Sub regrow-${ClusterName}-slack
   Path: !If [HasRolePath, !Ref RolePath, !Ref AWS::NoValue]
   PermissionsBoundary: !If [HasBoundary, !Ref PermissionsBoundary, !Ref AWS::NoValue]
   AssumeRolePolicyDocument:
    Version: "2012-10-17"
    Statement: [{Effect: Allow, Principal: {Service: chatbot.amazonaws.com}, Action: "sts:AssumeRole"}]

 IntakeRole:
  Type: AWS::IAM::Role
  Properties:
   RoleName: !Sub regrow-${ClusterName}-intake
   Path: !If [HasRolePath, !Ref RolePath, !Ref AWS::NoValue]
   PermissionsBoundary: !If [HasBoundary, !Ref PermissionsBoundary, !Ref AWS::NoValue]
   AssumeRolePolicyDocument:
    Version: "2012-10-17"
    Statement: [{Effect: Allow, Principal: {Service: lambda.amazonaws.com}, Action: "sts:AssumeRole"}]
   Policies:
   - PolicyName: log
     PolicyDocument:
      Version: "2012-10-17"
      Statement:
      - Effect: Allow
        Action: [logs:CreateLogGroup, logs:CreateLogStream, logs:PutLogEvents]
        Resource: !Sub arn:${AWS::Partition}:logs:${AWS::Region}:${AWS::AccountId}:log-group:/aws/lambda/regrow-${ClusterName}-intake*
   - PolicyName: take-messages
     PolicyDocument:
      Version: "2012-10-17"
      Statement:
      - Effect: Allow
        Action: [sqs:ReceiveMessage, sqs:DeleteMessage, sqs:GetQueueAttributes]
        Resource: !GetAtt InboxQueue.Arn
      - {Effect: Allow, Action: "sns:Publish", Resource: !Ref Topic}
   - PolicyName: cordon-early
     PolicyDocument:
      Version: "2012-10-17"
      Statement:
      # `remediate` reads everything itself, as for a message in the pass queue.
      - Effect: Allow
        Action: lambda:InvokeFunction
        Resource: !Sub arn:${AWS::Partition}:lambda:${AWS::Region}:${AWS::AccountId}:function:regrow-${ClusterName}-remediate

 InboxSenderRole:
  Type: AWS::IAM::Role
  Properties:
   RoleName: !Sub regrow-${ClusterName}-inbox-sender
   Path: !If [HasRolePath, !Ref RolePath, !Ref AWS::NoValue]
   PermissionsBoundary: !If [HasBoundary, !Ref PermissionsBoundary, !Ref AWS::NoValue]
   AssumeRolePolicyDocument:
    Version: "2012-10-17"
    Statement: [{Effect: Allow, Principal: {Service: autoscaling.amazonaws.com}, Action: "sts:AssumeRole"}]
   Policies:
   - PolicyName: send
     PolicyDocument:
      Version: "2012-10-17"
      Statement:
      - Effect: Allow
        # These are the actions of AutoScalingNotificationAccessRole.
        Action: [sqs:SendMessage, sqs:GetQueueUrl]
        Resource: !GetAtt InboxQueue.Arn

 # Its inline policies come close to IAM's 10,240 characters. So in an upgrade, those that grow
 # wait for those that shrink. tests/unit/deploy/test_limits.py checks that.
 RemediateRole:
  Type: AWS::IAM::Role
  Properties:
   RoleName: !Sub regrow-${ClusterName}-remediate
   Path: !If [HasRolePath, !Ref RolePath, !Ref AWS::NoValue]
   PermissionsBoundary: !If [HasBoundary, !Ref PermissionsBoundary, !Ref AWS::NoValue]
   AssumeRolePolicyDocument:
    Version: "2012-10-17"
    Statement: [{Effect: Allow, Principal: {Service: lambda.amazonaws.com}, Action: "sts:AssumeRole"}]
   Policies:
   - PolicyName: log
     PolicyDocument:
      Version: "2012-10-17"
      Statement:
      - Effect: Allow
        Action: [logs:CreateLogGroup, logs:CreateLogStream, logs:PutLogEvents]
        Resource: !Sub arn:${AWS::Partition}:logs:${AWS::Region}:${AWS::AccountId}:log-group:/aws/lambda/regrow-${ClusterName}-remediate*
   - PolicyName: take-passes
     PolicyDocument:
      Version: "2012-10-17"
      Statement:
      # A batch shortens the visibility timeout of its messages.
      - Effect: Allow
        Action: [sqs:ReceiveMessage, sqs:ChangeMessageVisibility, sqs:DeleteMessage, sqs:GetQueueAttributes]
        Resource: !GetAtt PassQueue.Arn
      - {Effect: Allow, Action: "sqs:SendMessage", Resource: !GetAtt InboxQueue.Arn}
   - PolicyName: act
     PolicyDocument:
      Version: "2012-10-17"
      Statement:
      # These show whether a hook holds a machine, Spot interruptions, and a command's result.
      - Effect: Allow
        Action: [autoscaling:DescribeAutoScalingInstances, ec2:DescribeSpotInstanceRequests, ssm:GetCommandInvocation]
        Resource: "*"
      - Effect: Allow
        Action:
        - autoscaling:CompleteLifecycleAction
        - autoscaling:RecordLifecycleActionHeartbeat
        - autoscaling:SuspendProcesses
        - autoscaling:ResumeProcesses
        # If AWS also demands ec2:RunInstances, which no function has, the operator starts the refresh.
        - autoscaling:StartInstanceRefresh
        - autoscaling:CancelInstanceRefresh
        - autoscaling:SetInstanceProtection
        - autoscaling:EnterStandby
        - autoscaling:ExitStandby
        - autoscaling:SetDesiredCapacity
        # The resource of this action is the group.
        - autoscaling:TerminateInstanceInAutoScalingGroup
        - elasticloadbalancing:RegisterTargets
        - elasticloadbalancing:DeregisterTargets
        - elasticloadbalancing:RegisterInstancesWithLoadBalancer
        - elasticloadbalancing:DeregisterInstancesFromLoadBalancer
        Resource: "*"
        Condition: {StringEquals: {"aws:ResourceTag/regrow:cluster": !Ref ClusterName}}
      # Only these two tags may change. Other tags say which cluster a group belongs to, and
      # what its machines may become.
      - Effect: Allow
        Action: autoscaling:CreateOrUpdateTags
        Resource: "*"
        Condition:
         StringEquals: {"aws:ResourceTag/regrow:cluster": !Ref ClusterName}
         ForAllValues:StringEquals:
          aws:TagKeys: ["regrow:launch-suspended-until", "regrow:launch-suspended-because"]
      - Effect: Allow
        Action: [ec2:GetConsoleOutput, ec2:RebootInstances]
        Resource: !Sub arn:${AWS::Partition}:ec2:${AWS::Region}:${AWS::AccountId}:instance/*
        Condition: {StringEquals: {"aws:ResourceTag/regrow:cluster": !Ref ClusterName}}
      # This skips a dead host's shutdown. It reaches only workers that Auto Scaling would end too.
      - Effect: Allow
        Action: ec2:TerminateInstances
        Resource: !Sub arn:${AWS::Partition}:ec2:${AWS::Region}:${AWS::AccountId}:instance/*
        Condition:
         StringEquals:
          "ec2:ResourceTag/regrow:cluster": !Ref ClusterName
          "ec2:ResourceTag/regrow:role": worker
         "Null": {"ec2:ResourceTag/aws:autoscaling:groupName": "false"}
      - Effect: Allow
        Action: lambda:InvokeFunction
        Resource:
        - !Sub arn:${AWS::Partition}:lambda:${AWS::Region}:${AWS::AccountId}:function:regrow-${ClusterName}-mint
        - !Sub arn:${AWS::Partition}:lambda:${AWS::Region}:${AWS::AccountId}:function:regrow-${ClusterName}-approve
      - Effect: Allow
        # IAM checks each item of a transaction. A restore and a renewal write to `brake`.
        Action: [dynamodb:PutItem, dynamodb:UpdateItem, dynamodb:DeleteItem]
        Resource: !GetAtt Table.Arn
        Condition:
         ForAllValues:StringLike:
          dynamodb:LeadingKeys: [case, flight, machine, ended, said, aside, abandoned, admission, control-plane, doubt, observed, restore, restore-request, renewal, evicted, brake, saved-volumes, open-incident, "history#*"]
      - {Effect: Allow, Action: "sns:Publish", Resource: [!Ref Topic, !Ref PagerTopic]}
   # IAM cannot limit a document to some machines. But those for control planes find no etcd on a worker.
   - PolicyName: ask-machines
     PolicyDocument:
      Version: "2012-10-17"
      Statement:
      - Effect: Allow
        Action: ssm:SendCommand
        Resource:
        - !Sub arn:${AWS::Partition}:ssm:${AWS::Region}:${AWS::AccountId}:document/regrow-${ClusterName}-control-plane
        - !Sub arn:${AWS::Partition}:ssm:${AWS::Region}:${AWS::AccountId}:document/regrow-${ClusterName}-etcd-members
        - !Sub arn:${AWS::Partition}:ssm:${AWS::Region}:${AWS::AccountId}:document/regrow-${ClusterName}-journals
        - !Sub arn:${AWS::Partition}:ssm:${AWS::Region}:${AWS::AccountId}:document/regrow-${ClusterName}-machine
        - !Sub arn:${AWS::Partition}:ssm:${AWS::Region}:${AWS::AccountId}:document/regrow-${ClusterName}-upkeep
      # Run Command's guide restricts instances with this key, and warns of global ones.
      - Effect: Allow
        Action: ssm:SendCommand
        Resource: !Sub arn:${AWS::Partition}:ec2:${AWS::Region}:${AWS::AccountId}:instance/*
        Condition: {StringEquals: {"ssm:resourceTag/regrow:cluster": !Ref ClusterName}}

 # The role's inline policies have no room for these. It can neither read nor share a snapshot.
 SaveLocalVolumes:
  Type: AWS::IAM::ManagedPolicy
  Properties:
   ManagedPolicyName: !Sub regrow-${ClusterName}-local-volumes
   Description: Take snapshots of a worker that is terminated with local volumes
   Roles: [!Ref RemediateRole]
   PolicyDocument:
    Version: "2012-10-17"
    Statement:
    - Effect: Allow
      Action: [ec2:DescribeVolumes, ec2:DescribeSnapshots, ec2:DescribeInstanceTypes]
      Resource: "*"
    # The call needs its instance, its volumes and the new snapshots. No control plane matches.
    - Effect: Allow
      Action: ec2:CreateSnapshots
      Resource: !Sub arn:${AWS::Partition}:ec2:${AWS::Region}:${AWS::AccountId}:instance/*
      Condition:
       StringEquals:
        "ec2:ResourceTag/regrow:cluster": !Ref ClusterName
        "ec2:ResourceTag/regrow:role": worker
    - Effect: Allow
      Action: ec2:CreateSnapshots
      Resource:
      - !Sub arn:${AWS::Partition}:ec2:${AWS::Region}:${AWS::AccountId}:volume/*
      - !Sub arn:${AWS::Partition}:ec2:${AWS::Region}::snapshot/*
    - Effect: Allow
      Action: ec2:CreateTags
      Resource: !Sub arn:${AWS::Partition}:ec2:${AWS::Region}::snapshot/*
      Condition: {StringEquals: {"ec2:CreateAction": CreateSnapshots}}

 SweepRole:
  Type: AWS::IAM::Role
  Properties:
   RoleName: !Sub regrow-${ClusterName}-sweep
   Path: !If [HasRolePath, !Ref RolePath, !Ref AWS::NoValue]
   PermissionsBoundary: !If [HasBoundary, !Ref PermissionsBoundary, !Ref AWS::NoValue]
   AssumeRolePolicyDocument:
    Version: "2012-10-17"
    Statement: [{Effect: Allow, Principal: {Service: lambda.amazonaws.com}, Action: "sts:AssumeRole"}]
   Policies:
   - PolicyName: log
     PolicyDocument:
      Version: "2012-10-17"
      Statement:
      - Effect: Allow
        Action: [logs:CreateLogGroup, logs:CreateLogStream, logs:PutLogEvents]
        Resource: !Sub arn:${AWS::Partition}:logs:${AWS::Region}:${AWS::AccountId}:log-group:/aws/lambda/regrow-${ClusterName}-sweep*
   - PolicyName: act
     PolicyDocument:
      Version: "2012-10-17"
      Statement:
      - Effect: Allow
        Action: dynamodb:PutItem
        Resource: !GetAtt Table.Arn
        Condition: {"ForAllValues:StringEquals": {"dynamodb:LeadingKeys": [machine, said, aside, brake, observed, snapshot-timer, saved-volumes, open-incident, incident, "history#cluster"]}}
      - Effect: Allow
        Action: dynamodb:DeleteItem
        Resource: !GetAtt Table.Arn
        Condition: {"ForAllValues:StringEquals": {"dynamodb:LeadingKeys": [said, aside, abandoned, saved-volumes, open-incident]}}
      - {Effect: Allow, Action: "ec2:DescribeSnapshots", Resource: "*"}
      - Effect: Allow
        Action: ec2:DeleteSnapshot
        Resource: !Sub arn:${AWS::Partition}:ec2:${AWS::Region}::snapshot/*
        Condition:
         StringEquals: {"aws:ResourceTag/regrow:cluster": !Ref ClusterName}
         "Null": {"aws:ResourceTag/regrow:claims": "false"}
      - {Effect: Allow, Action: "sns:Publish", Resource: [!Ref Topic, !Ref PagerTopic]}
      - Effect: Allow
        Action: lambda:InvokeFunction
        Resource: !Sub arn:${AWS::Partition}:lambda:${AWS::Region}:${AWS::AccountId}:function:regrow-${ClusterName}-approve
      # The checks of the Leases wait in the inbox until they are due.
      - {Effect: Allow, Action: "sqs:SendMessage", Resource: !GetAtt InboxQueue.Arn}
      - Effect: Allow
        Action: sqs:GetQueueAttributes
        Resource: [!GetAtt PassQueue.Arn, !GetAtt PassDeadQueue.Arn, !GetAtt InboxQueue.Arn, !GetAtt InboxDeadQueue.Arn]
      - Effect: Allow
        Action: events:DescribeRule
        Resource: !Sub arn:${AWS::Partition}:events:${AWS::Region}:${AWS::AccountId}:rule/regrow-${ClusterName}-events
      - Effect: Allow
        Action: s3:ListBucket
        Resource: !Sub arn:${AWS::Partition}:s3:::regrow-${ClusterName}-issuer-????????????????
      # The sweep asks EC2 for Spot interruptions, because their events may be lost.
      - {Effect: Allow, Action: "ec2:DescribeSpotInstanceRequests", Resource: "*"}
      - Effect: Allow
        Action: autoscaling:ResumeProcesses
        Resource: "*"
        Condition: {StringEquals: {"autoscaling:ResourceTag/regrow:cluster": !Ref ClusterName}}
      - Effect: Allow
        Action: autoscaling:DeleteTags
        Resource: "*"
        Condition:
         StringEquals: {"aws:ResourceTag/regrow:cluster": !Ref ClusterName}
         ForAllValues:StringEquals:
          aws:TagKeys: ["regrow:launch-suspended-until", "regrow:launch-suspended-because"]

 DrillRole:
  Type: AWS::IAM::Role
  Properties:
   RoleName: !Sub regrow-${ClusterName}-drill
   Path: !If [HasRolePath, !Ref RolePath, !Ref AWS::NoValue]
   PermissionsBoundary: !If [HasBoundary, !Ref PermissionsBoundary, !Ref AWS::NoValue]
   AssumeRolePolicyDocument:
    Version: "2012-10-17"
    Statement: [{Effect: Allow, Principal: {Service: lambda.amazonaws.com}, Action: "sts:AssumeRole"}]
   Policies:
   - PolicyName: log
     PolicyDocument:
      Version: "2012-10-17"
      Statement:
      - Effect: Allow
        Action: [logs:CreateLogGroup, logs:CreateLogStream, logs:PutLogEvents]
        Resource: !Sub arn:${AWS::Partition}:logs:${AWS::Region}:${AWS::AccountId}:log-group:/aws/lambda/regrow-${ClusterName}-drill*
   - PolicyName: terminate-one-worker
     PolicyDocument:
      Version: "2012-10-17"
      Statement:
      - Effect: Allow
        Action: ec2:TerminateInstances
        Resource: !Sub arn:${AWS::Partition}:ec2:${AWS::Region}:${AWS::AccountId}:instance/*
        Condition:
         StringEquals:
          "ec2:ResourceTag/regrow:cluster": !Ref ClusterName
          "ec2:ResourceTag/regrow:role": worker
   - PolicyName: replace-a-machine
     PolicyDocument:
      Version: "2012-10-17"
      Statement:
      - {Effect: Allow, Action: "autoscaling:DescribeAutoScalingInstances", Resource: "*"}
      - Effect: Allow
        Action: autoscaling:TerminateInstanceInAutoScalingGroup
        Resource: "*"
        Condition: {StringEquals: {"autoscaling:ResourceTag/regrow:cluster": !Ref ClusterName}}
   - PolicyName: put-dead-letters-back
     PolicyDocument:
      Version: "2012-10-17"
      Statement:
      - Effect: Allow
        Action: [sqs:ReceiveMessage, sqs:ChangeMessageVisibility, sqs:DeleteMessage]
        Resource: [!GetAtt PassDeadQueue.Arn, !GetAtt InboxDeadQueue.Arn]
      - Effect: Allow
        Action: sqs:SendMessage
        Resource: [!GetAtt PassQueue.Arn, !GetAtt InboxQueue.Arn]
   - PolicyName: keep-a-persons-word
     PolicyDocument:
      Version: "2012-10-17"
      Statement:
      - Effect: Allow
        Action: dynamodb:PutItem
        Resource: !GetAtt Table.Arn
        Condition: {"ForAllValues:StringLike": {"dynamodb:LeadingKeys": [pause, invitation, restore-request, renewal-request, "history#i-*"]}}
      - Effect: Allow
        Action: dynamodb:DeleteItem
        Resource: !GetAtt Table.Arn
        Condition: {"ForAllValues:StringEquals": {"dynamodb:LeadingKeys": [pause, restore-request]}}

 ReadRole:
  Type: AWS::IAM::Role
  Properties:
   RoleName: !Sub regrow-${ClusterName}-read
   Path: !If [HasRolePath, !Ref RolePath, !Ref AWS::NoValue]
   PermissionsBoundary: !If [HasBoundary, !Ref PermissionsBoundary, !Ref AWS::NoValue]
   AssumeRolePolicyDocument:
    Version: "2012-10-17"
    Statement: [{Effect: Allow, Principal: {Service: lambda.amazonaws.com}, Action: "sts:AssumeRole"}]
   Policies:
   - PolicyName: log
     PolicyDocument:
      Version: "2012-10-17"
      Statement:
      - Effect: Allow
        Action: [logs:CreateLogGroup, logs:CreateLogStream, logs:PutLogEvents]
        Resource: !Sub arn:${AWS::Partition}:logs:${AWS::Region}:${AWS::AccountId}:log-group:/aws/lambda/regrow-${ClusterName}-read*
   - PolicyName: kubernetes-identity
     PolicyDocument:
      Version: "2012-10-17"
      Statement:
      - Effect: Allow
        Action: ssm:GetParameter
        Resource: !Sub arn:${AWS::Partition}:ssm:${AWS::Region}:${AWS::AccountId}:parameter/regrow/${ClusterName}/kubeconfig/read
      - Effect: Allow
        Action: kms:Decrypt
        Resource: !Sub arn:${AWS::Partition}:kms:${AWS::Region}:${AWS::AccountId}:key/*
        Condition:
         StringEquals:
          kms:ViaService: !Sub ssm.${AWS::Region}.amazonaws.com
          kms:EncryptionContext:PARAMETER_ARN: !Sub arn:${AWS::Partition}:ssm:${AWS::Region}:${AWS::AccountId}:parameter/regrow/${ClusterName}/kubeconfig/read

 ReadPolicy:
  Type: AWS::IAM::ManagedPolicy
  Properties:
   ManagedPolicyName: !Sub regrow-${ClusterName}-read
   Description: Ask Regrow about a cluster, and change nothing
   PolicyDocument:
    Version: "2012-10-17"
    Statement:
    - Effect: Allow
      Action: lambda:InvokeFunction
      Resource: !Sub arn:${AWS::Partition}:lambda:${AWS::Region}:${AWS::AccountId}:function:regrow-${ClusterName}-read
    # The command finds the clusters of an account by the names of their functions.
    - {Effect: Allow, Action: "lambda:ListFunctions", Resource: "*"}

 MintRole:
  Type: AWS::IAM::Role
  Properties:
   RoleName: !Sub regrow-${ClusterName}-mint
   Path: !If [HasRolePath, !Ref RolePath, !Ref AWS::NoValue]
   PermissionsBoundary: !If [HasBoundary, !Ref PermissionsBoundary, !Ref AWS::NoValue]
   AssumeRolePolicyDocument:
    Version: "2012-10-17"
    Statement: [{Effect: Allow, Principal: {Service: lambda.amazonaws.com}, Action: "sts:AssumeRole"}]
   Policies:
   - PolicyName: log
     PolicyDocument:
      Version: "2012-10-17"
      Statement:
      - Effect: Allow
        Action: [logs:CreateLogGroup, logs:CreateLogStream, logs:PutLogEvents]
        Resource: !Sub arn:${AWS::Partition}:logs:${AWS::Region}:${AWS::AccountId}:log-group:/aws/lambda/regrow-${ClusterName}-mint*
   - PolicyName: mint
     PolicyDocument:
      Version: "2012-10-17"
      Statement:
      - Effect: Allow
        Action:
        - ec2:DescribeInstances
        - ec2:DescribeImages
        - autoscaling:DescribeAutoScalingGroups
        - autoscaling:DescribeWarmPool
        Resource: "*"
      # The role of the machines compares this tag with the instance that reads the
      # parameter.
      - Effect: Allow
        Action: [ssm:PutParameter, ssm:AddTagsToResource]
        Resource: !Sub arn:${AWS::Partition}:ssm:${AWS::Region}:${AWS::AccountId}:parameter/regrow/${ClusterName}/join/*
        Condition:
         StringEquals: {"aws:RequestTag/regrow:cluster": !Ref ClusterName}
         StringLike:
          aws:RequestTag/InstanceArn: !Sub arn:${AWS::Partition}:ec2:${AWS::Region}:${AWS::AccountId}:instance/i-*
      - Effect: Allow
        Action: [ssm:DeleteParameter, ssm:ListTagsForResource]
        Resource: !Sub arn:${AWS::Partition}:ssm:${AWS::Region}:${AWS::AccountId}:parameter/regrow/${ClusterName}/join/*
      - Effect: Allow
        # This is enough, because a parameter of the standard tier needs no data key.
        Action: kms:Encrypt
        Resource: !Sub arn:${AWS::Partition}:kms:${AWS::Region}:${AWS::AccountId}:key/*
        Condition:
         StringEquals:
          kms:ViaService: !Sub ssm.${AWS::Region}.amazonaws.com
         StringLike:
          kms:EncryptionContext:PARAMETER_ARN: !Sub arn:${AWS::Partition}:ssm:${AWS::Region}:${AWS::AccountId}:parameter/regrow/${ClusterName}/join/*
      - Effect: Allow
        Action: dynamodb:Query
        Resource: !GetAtt Table.Arn
        Condition: {"ForAllValues:StringEquals": {"dynamodb:LeadingKeys": [join, approval]}}
      # The function reads which machines `remediate` and the operator have admitted.
      - Effect: Allow
        Action: dynamodb:GetItem
        Resource: !GetAtt Table.Arn
        Condition: {"ForAllValues:StringEquals": {"dynamodb:LeadingKeys": [admission, control-plane, invitation, restore]}}
      - Effect: Allow
        Action: dynamodb:PutItem
        Resource: !GetAtt Table.Arn
        Condition: {"ForAllValues:StringEquals": {"dynamodb:LeadingKeys": [join]}}
   - PolicyName: kubernetes-identity
     PolicyDocument:
      Version: "2012-10-17"
      Statement:
      - Effect: Allow
        Action: ssm:GetParameter
        Resource: !Sub arn:${AWS::Partition}:ssm:${AWS::Region}:${AWS::AccountId}:parameter/regrow/${ClusterName}/kubeconfig/mint
      - Effect: Allow
        Action: kms:Decrypt
        Resource: !Sub arn:${AWS::Partition}:kms:${AWS::Region}:${AWS::AccountId}:key/*
        Condition:
         StringEquals:
          kms:ViaService: !Sub ssm.${AWS::Region}.amazonaws.com
          kms:EncryptionContext:PARAMETER_ARN: !Sub arn:${AWS::Partition}:ssm:${AWS::Region}:${AWS::AccountId}:parameter/regrow/${ClusterName}/kubeconfig/mint

 ApproveRole:
  Type: AWS::IAM::Role
  Properties:
   RoleName: !Sub regrow-${ClusterName}-approve
   Path: !If [HasRolePath, !Ref RolePath, !Ref AWS::NoValue]
   PermissionsBoundary: !If [HasBoundary, !Ref PermissionsBoundary, !Ref AWS::NoValue]
   AssumeRolePolicyDocument:
    Version: "2012-10-17"
    Statement: [{Effect: Allow, Principal: {Service: lambda.amazonaws.com}, Action: "sts:AssumeRole"}]
   Policies:
   - PolicyName: log
     PolicyDocument:
      Version: "2012-10-17"
      Statement:
      - Effect: Allow
        Action: [logs:CreateLogGroup, logs:CreateLogStream, logs:PutLogEvents]
        Resource: !Sub arn:${AWS::Partition}:logs:${AWS::Region}:${AWS::AccountId}:log-group:/aws/lambda/regrow-${ClusterName}-approve*
   - PolicyName: approve
     PolicyDocument:
      Version: "2012-10-17"
      Statement:
      - Effect: Allow
        Action: [ec2:DescribeInstances, autoscaling:DescribeAutoScalingGroups, autoscaling:DescribeWarmPool]
        Resource: "*"
      # Only the machine that created the cluster has no join record.
      - Effect: Allow
        Action: ssm:GetParameter
        Resource: !Sub arn:${AWS::Partition}:ssm:${AWS::Region}:${AWS::AccountId}:parameter/regrow/${ClusterName}/initialised-by
      - Effect: Allow
        Action: dynamodb:Query
        Resource: !GetAtt Table.Arn
        Condition: {"ForAllValues:StringEquals": {"dynamodb:LeadingKeys": [join, approval, machine]}}
      - Effect: Allow
        Action: dynamodb:GetItem
        Resource: !GetAtt Table.Arn
        Condition: {"ForAllValues:StringEquals": {"dynamodb:LeadingKeys": [key, invitation]}}
      - Effect: Allow
        Action: dynamodb:PutItem
        Resource: !GetAtt Table.Arn
        Condition: {"ForAllValues:StringEquals": {"dynamodb:LeadingKeys": [approval, key]}}
   - PolicyName: kubernetes-identity
     PolicyDocument:
      Version: "2012-10-17"
      Statement:
      - Effect: Allow
        Action: ssm:GetParameter
        Resource: !Sub arn:${AWS::Partition}:ssm:${AWS::Region}:${AWS::AccountId}:parameter/regrow/${ClusterName}/kubeconfig/approve
      - Effect: Allow
        Action: kms:Decrypt
        Resource: !Sub arn:${AWS::Partition}:kms:${AWS::Region}:${AWS::AccountId}:key/*
        Condition:
         StringEquals:
          kms:ViaService: !Sub ssm.${AWS::Region}.amazonaws.com
          kms:EncryptionContext:PARAMETER_ARN: !Sub arn:${AWS::Partition}:ssm:${AWS::Region}:${AWS::AccountId}:parameter/regrow/${ClusterName}/kubeconfig/approve

 WebhookRole:
  Type: AWS::IAM::Role
  Properties:
   RoleName: !Sub regrow-${ClusterName}-webhook
   Path: !If [HasRolePath, !Ref RolePath, !Ref AWS::NoValue]
   PermissionsBoundary: !If [HasBoundary, !Ref PermissionsBoundary, !Ref AWS::NoValue]
   AssumeRolePolicyDocument:
    Version: "2012-10-17"
    Statement: [{Effect: Allow, Principal: {Service: lambda.amazonaws.com}, Action: "sts:AssumeRole"}]
   Policies:
   - PolicyName: log
     PolicyDocument:
      Version: "2012-10-17"
      Statement:
      - Effect: Allow
        Action: [logs:CreateLogGroup, logs:CreateLogStream, logs:PutLogEvents]
        Resource: !Sub arn:${AWS::Partition}:logs:${AWS::Region}:${AWS::AccountId}:log-group:/aws/lambda/regrow-${ClusterName}-webhook*
   - PolicyName: read-url
     PolicyDocument:
      Version: "2012-10-17"
      Statement:
      - Effect: Allow
        Action: ssm:GetParameter
        Resource: !Sub arn:${AWS::Partition}:ssm:${AWS::Region}:${AWS::AccountId}:parameter/regrow/${ClusterName}/slack-webhook
      - Effect: Allow
        Action: kms:Decrypt
        Resource: !Sub arn:${AWS::Partition}:kms:${AWS::Region}:${AWS::AccountId}:key/*
        Condition:
         StringEquals:
          kms:ViaService: !Sub ssm.${AWS::Region}.amazonaws.com
          kms:EncryptionContext:PARAMETER_ARN: !Sub arn:${AWS::Partition}:ssm:${AWS::Region}:${AWS::AccountId}:parameter/regrow/${ClusterName}/slack-webhook

 # While Regrow only observes, its functions can change nothing but Regrow's own records. This
 # policy overrides all others.
 ObserveOnly:
  Type: AWS::IAM::Policy
  DependsOn: StandInTheVpc
  Condition: OnlyObserves
  # DependsOn cannot name a resource whose condition is false.
  Metadata: {After: !If [IsCreated, [!Ref RestoreEtcd, !Ref InspectControlPlanes], ""]}
  Properties:
   PolicyName: observe-only
   Roles: [!Ref RemediateRole, !Ref SweepRole, !Ref DrillRole, !Ref ReadRole, !Ref MintRole, !Ref ApproveRole]
   PolicyDocument:
    Version: "2012-10-17"
    Statement:
    - Effect: Deny
      NotAction:
      - "autoscaling:Describe*"
      - "ec2:Describe*"
      - "elasticloadbalancing:Describe*"
      - events:DescribeRule
      - "dynamodb:*"
      - "kms:*"
      - "logs:*"
      - "sns:Publish"
      - "sqs:*"
      - ssm:GetParameter
      - ssm:GetParameters
      - ssm:PutParameter
      - s3:ListBucket
      # Only the policies for restores allow these.
      - s3:GetObject
      - s3:PutObjectTagging
      - s3:DeleteObjectTagging
      - ssm:DescribeParameters
      - ssm:RemoveTagsFromResource
      # The next statement and NoCommands limit these two.
      - ssm:SendCommand
      - ssm:GetCommandInvocation
      # Lambda itself needs these actions for functions in a VPC.
      - ec2:CreateNetworkInterface
      - ec2:DeleteNetworkInterface
      - ec2:*PrivateIpAddresses
      Resource: "*"
    - Effect: Deny
      Action: ssm:SendCommand
      Resource: !Sub arn:${AWS::Partition}:ec2:*:*:instance/*
      Condition: {StringNotEquals: {"ssm:resourceTag/regrow:role": control-plane}}

 NoCommands:
  Type: AWS::IAM::Policy
  DependsOn: StandInTheVpc
  Condition: SendsNoCommands
  Properties:
   PolicyName: no-commands
   Roles: [!Ref RemediateRole, !Ref DrillRole, !Ref ReadRole]
   PolicyDocument:
    Version: "2012-10-17"
    Statement:
    - {Effect: Deny, Action: ["ssm:SendCommand", "ssm:GetCommandInvocation"], Resource: "*"}

 # Describe calls name no group, so they stay allowed.
 HealedGroupsOnly:
  Type: AWS::IAM::Policy
  DependsOn: StandInTheVpc
  Condition: HealsByGroup
  Metadata: {After: !If [IsCreated, [!Ref RestoreEtcd, !Ref InspectControlPlanes], ""]}
  Properties:
   PolicyName: healed-groups-only
   Roles: [!Ref RemediateRole, !Ref SweepRole, !Ref DrillRole]
   PolicyDocument:
    Version: "2012-10-17"
    Statement:
    - Effect: Deny
      Action: "autoscaling:*"
      Resource: !Sub arn:${AWS::Partition}:autoscaling:*:*:autoScalingGroup:*
      Condition: {StringNotEquals: {"autoscaling:ResourceTag/regrow:mode": heal}}
    - Effect: Deny
      Action: [ec2:RebootInstances, ec2:StartInstances, ec2:StopInstances, ec2:TerminateInstances]
      Resource: "*"
      Condition: {StringNotEquals: {"ec2:ResourceTag/regrow:mode": heal}}

 # On an existing cluster, no control plane renews the functions' identities. So the sweep renews
 # them. A parameter of the advanced tier needs a data key.
 RenewTokens:
  Type: AWS::IAM::Policy
  Condition: IsInstalled
  Properties:
   PolicyName: renew-tokens
   Roles: [!Ref SweepRole]
   PolicyDocument:
    Version: "2012-10-17"
    Statement:
    - Effect: Allow
      Action: ssm:PutParameter
      Resource:
      - !Sub arn:${AWS::Partition}:ssm:${AWS::Region}:${AWS::AccountId}:parameter/regrow/${ClusterName}/kubeconfig/remediate
      - !Sub arn:${AWS::Partition}:ssm:${AWS::Region}:${AWS::AccountId}:parameter/regrow/${ClusterName}/kubeconfig/read
    - Effect: Allow
      Action: [kms:Encrypt, kms:GenerateDataKey]
      Resource: !Sub arn:${AWS::Partition}:kms:${AWS::Region}:${AWS::AccountId}:key/*
      Condition:
       StringEquals:
        kms:ViaService: !Sub ssm.${AWS::Region}.amazonaws.com
       StringLike:
        kms:EncryptionContext:PARAMETER_ARN: !Sub arn:${AWS::Partition}:ssm:${AWS::Region}:${AWS::AccountId}:parameter/regrow/${ClusterName}/kubeconfig/*

 RenewMintToken:
  Type: AWS::IAM::Policy
  Condition: IsInstalled
  Properties:
   PolicyName: renew-own-token
   Roles: [!Ref MintRole]
   PolicyDocument:
    Version: "2012-10-17"
    Statement:
    - Effect: Allow
      Action: ssm:PutParameter
      Resource: !Sub arn:${AWS::Partition}:ssm:${AWS::Region}:${AWS::AccountId}:parameter/regrow/${ClusterName}/kubeconfig/mint
    - Effect: Allow
      Action: [kms:Encrypt, kms:GenerateDataKey]
      Resource: !Sub arn:${AWS::Partition}:kms:${AWS::Region}:${AWS::AccountId}:key/*
      Condition:
       StringEquals:
        kms:ViaService: !Sub ssm.${AWS::Region}.amazonaws.com
        kms:EncryptionContext:PARAMETER_ARN: !Sub arn:${AWS::Partition}:ssm:${AWS::Region}:${AWS::AccountId}:parameter/regrow/${ClusterName}/kubeconfig/mint

 RenewApproveToken:
  Type: AWS::IAM::Policy
  Condition: IsInstalled
  Properties:
   PolicyName: renew-own-token
   Roles: [!Ref ApproveRole]
   PolicyDocument:
    Version: "2012-10-17"
    Statement:
    - Effect: Allow
      Action: ssm:PutParameter
      Resource: !Sub arn:${AWS::Partition}:ssm:${AWS::Region}:${AWS::AccountId}:parameter/regrow/${ClusterName}/kubeconfig/approve
    - Effect: Allow
      Action: [kms:Encrypt, kms:GenerateDataKey]
      Resource: !Sub arn:${AWS::Partition}:kms:${AWS::Region}:${AWS::AccountId}:key/*
      Condition:
       StringEquals:
        kms:ViaService: !Sub ssm.${AWS::Region}.amazonaws.com
        kms:EncryptionContext:PARAMETER_ARN: !Sub arn:${AWS::Partition}:ssm:${AWS::Region}:${AWS::AccountId}:parameter/regrow/${ClusterName}/kubeconfig/approve

 AskForPasses:
  Type: AWS::IAM::Policy
  Properties:
   PolicyName: ask-for-passes
   Roles: [!Ref IntakeRole, !Ref RemediateRole, !Ref SweepRole]
   PolicyDocument:
    Version: "2012-10-17"
    Statement:
    - {Effect: Allow, Action: "sqs:SendMessage", Resource: !GetAtt PassQueue.Arn}

 StandInTheVpc:
  Type: AWS::IAM::Policy
  Properties:
   PolicyName: stand-in-the-vpc
   Roles: [!Ref RemediateRole, !Ref SweepRole, !Ref DrillRole, !Ref ReadRole, !Ref MintRole, !Ref ApproveRole]
   PolicyDocument:
    Version: "2012-10-17"
    Statement:
    # Lambda itself uses these, as in AWSLambdaVPCAccessExecutionRole.
    - Effect: Allow
      Action:
      - ec2:CreateNetworkInterface
      - ec2:DescribeNetworkInterfaces
      - ec2:DescribeSubnets
      - ec2:DeleteNetworkInterface
      - ec2:AssignPrivateIpAddresses
      - ec2:UnassignPrivateIpAddresses
      Resource: "*"
    # Only requests of the functions' own code have this key.
    - Effect: Deny
      Action: [ec2:*NetworkInterface*, ec2:DescribeSubnets, ec2:*PrivateIpAddresses]
      Resource: "*"
      Condition:
       ArnLike:
        lambda:SourceFunctionArn: !Sub arn:${AWS::Partition}:lambda:*:*:function:*

 Observe:
  Type: AWS::IAM::Policy
  Properties:
   PolicyName: observe
   Roles: [!Ref RemediateRole, !Ref SweepRole, !Ref DrillRole, !Ref ReadRole]
   PolicyDocument:
    Version: "2012-10-17"
    Statement:
    - Effect: Allow
      Action:
      - ec2:DescribeInstances
      - ec2:DescribeInstanceStatus
      - ec2:DescribeImages
      - autoscaling:DescribeAutoScalingGroups
      - autoscaling:DescribeWarmPool
      - autoscaling:DescribeLifecycleHooks
      Resource: "*"

 ReadShifts:
  Type: AWS::IAM::Policy
  Properties:
   PolicyName: read-shifts
   Roles: [!Ref RemediateRole, !Ref SweepRole]
   PolicyDocument:
    Version: "2012-10-17"
    Statement:
    - {Effect: Allow, Action: ["arc-zonal-shift:ListManagedResources", "ec2:DescribeAvailabilityZones"], Resource: "*"}

 LookCloser:
  Type: AWS::IAM::Policy
  Properties:
   PolicyName: look-closer
   Roles: [!Ref RemediateRole, !Ref DrillRole, !Ref ReadRole]
   PolicyDocument:
    Version: "2012-10-17"
    Statement:
    - Effect: Allow
      Action:
      - elasticloadbalancing:DescribeTargetHealth
      - elasticloadbalancing:DescribeInstanceHealth
      - elasticloadbalancing:DescribeTargetGroups
      - elasticloadbalancing:DescribeLoadBalancers
      - autoscaling:DescribeInstanceRefreshes
      - autoscaling:DescribeScalingActivities
      - ec2:DescribeLaunchTemplateVersions
      Resource: "*"
    # EC2 resolves an image's parameter with the caller's rights. These are AWS's public ones.
    - Effect: Allow
      Action: ssm:GetParameters
      Resource: !Sub arn:${AWS::Partition}:ssm:${AWS::Region}::parameter/aws/service/*

 # These functions check that load balancers still have the tag that `regrow heal` has set.
 LoadBalancerTags:
  Type: AWS::IAM::Policy
  Properties:
   PolicyName: load-balancer-tags
   Roles: [!Ref SweepRole, !Ref DrillRole, !Ref ReadRole]
   PolicyDocument:
    Version: "2012-10-17"
    Statement:
    - {Effect: Allow, Action: "elasticloadbalancing:DescribeTags", Resource: "*"}

 ReadEtcdMembers:
  Type: AWS::IAM::Policy
  Properties:
   PolicyName: read-etcd-members
   Roles: [!Ref DrillRole, !Ref ReadRole]
   PolicyDocument:
    Version: "2012-10-17"
    Statement:
    - Effect: Allow
      Action: ssm:SendCommand
      Resource: !Sub arn:${AWS::Partition}:ssm:${AWS::Region}:${AWS::AccountId}:document/regrow-${ClusterName}-etcd-members
    - Effect: Allow
      Action: ssm:SendCommand
      Resource: !Sub arn:${AWS::Partition}:ec2:${AWS::Region}:${AWS::AccountId}:instance/*
      Condition:
       StringEquals:
        ssm:resourceTag/regrow:cluster: !Ref ClusterName
        ssm:resourceTag/regrow:role: control-plane
    - Effect: Allow
      Action: [ssm:GetCommandInvocation, ec2:DescribeSpotInstanceRequests]
      Resource: "*"

 # These functions find out what is left of etcd. The document only reads files.
 InspectControlPlanes:
  Type: AWS::IAM::Policy
  Condition: IsCreated
  Properties:
   PolicyName: inspect-control-planes
   Roles: [!Ref RemediateRole, !Ref DrillRole, !Ref ReadRole]
   PolicyDocument:
    Version: "2012-10-17"
    Statement:
    - Effect: Allow
      Action: ssm:SendCommand
      Resource: !Sub arn:${AWS::Partition}:ssm:${AWS::Region}:${AWS::AccountId}:document/regrow-${ClusterName}-inspect

 # `remediate` lends a backup to one control plane with a tag. It cannot read the backup itself.
 RestoreEtcd:
  Type: AWS::IAM::Policy
  Condition: IsCreated
  Properties:
   PolicyName: restore-etcd
   Roles: [!Ref RemediateRole]
   PolicyDocument:
    Version: "2012-10-17"
    Statement:
    - Effect: Allow
      Action: [ec2:StartInstances, ec2:StopInstances]
      Resource: !Sub arn:${AWS::Partition}:ec2:${AWS::Region}:${AWS::AccountId}:instance/*
      Condition:
       StringEquals:
        "ec2:ResourceTag/regrow:cluster": !Ref ClusterName
        "ec2:ResourceTag/regrow:role": control-plane
    - Effect: Allow
      Action: ssm:SendCommand
      Resource: !Sub arn:${AWS::Partition}:ssm:${AWS::Region}:${AWS::AccountId}:document/regrow-${ClusterName}-restore
    - Effect: Allow
      Action: [ssm:AddTagsToResource, ssm:RemoveTagsFromResource]
      Resource: !Sub arn:${AWS::Partition}:ssm:${AWS::Region}:${AWS::AccountId}:parameter/regrow/${ClusterName}/authorities/*
      Condition: {"ForAllValues:StringEquals": {"aws:TagKeys": [InstanceArn]}}

 LendSnapshots:
  Type: AWS::IAM::Policy
  Condition: Restores
  Properties:
   PolicyName: lend-snapshots
   Roles: [!Ref RemediateRole]
   PolicyDocument:
    Version: "2012-10-17"
    Statement:
    - Effect: Allow
      Action: s3:PutObjectTagging
      Resource: !Sub arn:${AWS::Partition}:s3:::regrow-${ClusterName}-${AWS::AccountId}-snapshots/etcd/*
      Condition:
       ForAllValues:StringEquals: {"s3:RequestObjectTagKeys": [InstanceArn]}
       StringLike:
        s3:RequestObjectTag/InstanceArn: !Sub arn:${AWS::Partition}:ec2:${AWS::Region}:${AWS::AccountId}:instance/i-*
    - Effect: Allow
      Action: s3:DeleteObjectTagging
      Resource: !Sub arn:${AWS::Partition}:s3:::regrow-${ClusterName}-${AWS::AccountId}-snapshots/etcd/*

 # A snapshot's description has no secret.
 FindSnapshots:
  Type: AWS::IAM::Policy
  Condition: Restores
  Properties:
   PolicyName: find-snapshots
   Roles: [!Ref RemediateRole, !Ref DrillRole, !Ref ReadRole]
   PolicyDocument:
    Version: "2012-10-17"
    Statement:
    - Effect: Allow
      Action: s3:GetObject
      Resource: !Sub arn:${AWS::Partition}:s3:::regrow-${ClusterName}-${AWS::AccountId}-snapshots/etcd/*.json

 CheckRestores:
  Type: AWS::IAM::Policy
  DependsOn: StandInTheVpc
  Condition: Restores
  Properties:
   PolicyName: check-restores
   Roles: [!Ref RemediateRole, !Ref SweepRole, !Ref DrillRole, !Ref ReadRole]
   PolicyDocument:
    Version: "2012-10-17"
    Statement:
    - Effect: Allow
      Action: [ec2:DescribeLaunchTemplateVersions, ssm:DescribeParameters]
      Resource: "*"
    - {Effect: Allow, Action: "kms:DescribeKey", Resource: !Sub "arn:${AWS::Partition}:kms:${AWS::Region}:*:key/*"}
    - Effect: Allow
      Action: s3:ListBucket
      Resource: !Sub arn:${AWS::Partition}:s3:::regrow-${ClusterName}-${AWS::AccountId}-snapshots
    - Effect: Allow
      Action: ssm:GetParameter
      Resource: !Sub arn:${AWS::Partition}:ssm:${AWS::Region}:${AWS::AccountId}:parameter/regrow/${ClusterName}/initialised-by

 InspectProtected:
  Type: AWS::IAM::Policy
  Condition: Protects
  Properties:
   PolicyName: inspect-protected
   Roles: [!Ref RemediateRole, !Ref DrillRole, !Ref ReadRole]
   PolicyDocument:
    Version: "2012-10-17"
    Statement:
    - Effect: Allow
      Action: ssm:SendCommand
      Resource: !Sub arn:${AWS::Partition}:ssm:${AWS::Region}:${AWS::AccountId}:document/regrow-${ClusterName}-inspect

 ProtectEtcd:
  Type: AWS::IAM::Policy
  Condition: Protects
  Properties:
   PolicyName: protect-etcd
   Roles: [!Ref RemediateRole]
   PolicyDocument:
    Version: "2012-10-17"
    Statement:
    - Effect: Allow
      Action: ssm:SendCommand
      Resource:
      - !Sub arn:${AWS::Partition}:ssm:${AWS::Region}:${AWS::AccountId}:document/regrow-${ClusterName}-programs
      - !Sub arn:${AWS::Partition}:ssm:${AWS::Region}:${AWS::AccountId}:document/regrow-${ClusterName}-restore

 KubernetesIdentity:
  Type: AWS::IAM::Policy
  Properties:
   PolicyName: kubernetes-identity
   Roles: [!Ref RemediateRole, !Ref SweepRole, !Ref DrillRole]
   PolicyDocument:
    Version: "2012-10-17"
    Statement:
    - Effect: Allow
      Action: ssm:GetParameter
      Resource: !Sub arn:${AWS::Partition}:ssm:${AWS::Region}:${AWS::AccountId}:parameter/regrow/${ClusterName}/kubeconfig/remediate
    - Effect: Allow
      Action: kms:Decrypt
      Resource: !Sub arn:${AWS::Partition}:kms:${AWS::Region}:${AWS::AccountId}:key/*
      Condition:
       StringEquals:
        kms:ViaService: !Sub ssm.${AWS::Region}.amazonaws.com
        kms:EncryptionContext:PARAMETER_ARN: !Sub arn:${AWS::Partition}:ssm:${AWS::Region}:${AWS::AccountId}:parameter/regrow/${ClusterName}/kubeconfig/remediate

 ReadTable:
  Type: AWS::IAM::Policy
  Properties:
   PolicyName: read-table
   Roles: [!Ref RemediateRole, !Ref SweepRole, !Ref DrillRole, !Ref ReadRole]
   PolicyDocument:
    Version: "2012-10-17"
    Statement:
    - Effect: Allow
      Action: [dynamodb:BatchGetItem, dynamodb:GetItem, dynamodb:Query]
      Resource: !GetAtt Table.Arn

Outputs:
 DefaultsRevision:
  Value: "1"
 PassQueueUrl:
  Value: !Ref PassQueue
 PassQueueArn:
  Value: !GetAtt PassQueue.Arn
 PassDeadQueueUrl:
  Value: !Ref PassDeadQueue
 InboxQueueUrl:
  Value: !Ref InboxQueue
 InboxQueueArn:
  Description: Where hooks (NotificationTargetARN), topics and other rules may send too.
  Value: !GetAtt InboxQueue.Arn
 InboxDeadQueueUrl:
  Value: !Ref InboxDeadQueue
 InboxSenderRoleArn:
  Description: RoleARN of a hook that sends to the inbox.
  Value: !GetAtt InboxSenderRole.Arn
 TableName:
  Value: !Ref Table
 TopicArn:
  Value: !Ref Topic
 ClearedTopicArn:
  Value: !Ref ClearedTopic
 KubeconfigPath:
  Description: Each function's Kubernetes identity is a parameter below it.
  Value: !Sub /regrow/${ClusterName}/kubeconfig
 SnapshotBucket:
  Description: As infra/snapshots names it.
  Value: !Sub regrow-${ClusterName}-${AWS::AccountId}-snapshots
 IntakeRoleArn:
  Value: !GetAtt IntakeRole.Arn
 RemediateRoleArn:
  Value: !GetAtt RemediateRole.Arn
 SweepRoleArn:
  Value: !GetAtt SweepRole.Arn
 DrillRoleArn:
  Value: !GetAtt DrillRole.Arn
 ReadRoleArn:
  Value: !GetAtt ReadRole.Arn
 ReadPolicyArn:
  Description: Attach it to whoever may ask Regrow and change nothing.
  Value: !Ref ReadPolicy
 MintRoleArn:
  Value: !GetAtt MintRole.Arn
 ApproveRoleArn:
  Value: !GetAtt ApproveRole.Arn
 WebhookRoleArn:
  Value: !GetAtt WebhookRole.Arn

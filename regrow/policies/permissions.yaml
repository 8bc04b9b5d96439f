# What `regrow policy` prints. Each entry of `resource_types` and `commands` gives actions by the
# name of a scope, and each scope becomes one statement. A `$variable` may have several values:
#
#   $stack  regrow-CLUSTER, and regrow-builder if `create` builds an image
#   $path   /, and the path of roles. IAM checks a role that does not exist yet without its path
#   $here   REGION:ACCOUNT
#
# Names end with a wildcard, so that a version with a further queue or role needs no new policy.

scopes:
  # These actions only read. The calls name no resource, or search the account.
  Anywhere: {Resource: "*"}
  # A template can use these actions only on what its own stack creates. To import a resource into
  # a stack needs cloudformation:CreateChangeSet, which no policy here allows.
  ByCloudFormation:
    Resource: "*"
    Condition: {"ForAnyValue:StringEquals": {aws:CalledVia: cloudformation.amazonaws.com}}
  Stacks: {Resource: "arn:$partition:cloudformation:$here:stack/$stack-*"}

  Roles: &roles {Resource: "arn:$partition:iam::$account:role$path$stack-*"}
  RolesWithBoundary:
    <<: *roles
    Condition: {StringEquals: {iam:PermissionsBoundary: $boundary}}
  PassedRoles:
    <<: *roles
    Condition: {StringEquals: {iam:PassedToService: $service}}
  ServiceLinkedRoles:
    Resource: arn:$partition:iam::$account:role/aws-service-role/*
    Condition: {StringEquals: {iam:AWSServiceName: $linked_service}}
  Policies: {Resource: "arn:$partition:iam::$account:policy/regrow-$cluster-*"}
  HoldersOfPolicies:
    Resource: "*"
    Condition: {ArnLike: {iam:PolicyARN: "arn:$partition:iam::$account:policy/regrow-$cluster-*"}}
  AnyPolicy: {Resource: "arn:$partition:iam::*:policy/*"}
  AnyRoleOrUser:
    Resource: ["arn:$partition:iam::$account:role/*", "arn:$partition:iam::$account:user/*"]
  AnyInstanceProfile: {Resource: "arn:$partition:iam::$account:instance-profile/*"}
  InstanceProfiles: {Resource: "arn:$partition:iam::$account:instance-profile/$stack-*"}
  Issuer: {Resource: "arn:$partition:iam::$account:oidc-provider/$issuer"}
  TheBoundary: {Effect: Deny, Resource: $boundary}

  Functions: {Resource: "arn:$partition:lambda:$here:function:regrow-$cluster-*"}
  Mappings:
    Resource: "*"
    Condition:
      ArnLike: {lambda:FunctionArn: "arn:$partition:lambda:$here:function:regrow-$cluster-*"}
  AnyMapping: {Resource: "arn:$partition:lambda:$here:event-source-mapping:*"}
  Logs: {Resource: "arn:$partition:logs:$here:log-group:/aws/lambda/regrow-$cluster-*"}
  Rules: {Resource: "arn:$partition:events:$here:rule/regrow-$cluster-*"}
  Queues: {Resource: "arn:$partition:sqs:$here:regrow-$cluster-*"}
  Topics: {Resource: "arn:$partition:sns:$here:regrow-$cluster-*"}
  Table: {Resource: "arn:$partition:dynamodb:$here:table/regrow-$cluster"}
  Alarms: {Resource: "arn:$partition:cloudwatch:$here:alarm:regrow-$cluster-*"}
  Dashboard: {Resource: "arn:$partition:cloudwatch::$account:dashboard/regrow-$cluster"}
  Slack:
    Resource: arn:$partition:chatbot::$account:chat-configuration/slack-channel/regrow-$cluster
  Parameters:
    Resource:
      - arn:$partition:ssm:$here:parameter/regrow/$cluster
      - arn:$partition:ssm:$here:parameter/regrow/$cluster/*
  Documents: {Resource: "arn:$partition:ssm:$here:document/regrow-$cluster-*"}
  Buckets: {Resource: "arn:$partition:s3:::regrow-$cluster-*"}
  Manifests: {Resource: "arn:$partition:s3:::regrow-$cluster-$account-snapshots/manifests/*"}
  Snapshots: {Resource: "arn:$partition:s3:::regrow-$cluster-$account-snapshots/etcd/*"}
  IssuerFiles: {Resource: "arn:$partition:s3:::regrow-$cluster-issuer-*/*"}
  Keys:
    Resource: arn:$partition:kms:$here:key/*
    Condition: &tagged {StringEquals: {aws:ResourceTag/regrow:cluster: $cluster}}
  AnyKey: {Resource: "arn:$partition:kms:$here:key/*"}
  # The saved certificate authorities are not among these.
  Secrets:
    Resource: arn:$partition:kms:$here:key/*
    Condition:
      StringLike:
        kms:ViaService: ssm.$region.amazonaws.com
        kms:EncryptionContext:PARAMETER_ARN:
          - arn:$partition:ssm:$here:parameter/regrow/$cluster/kubeconfig/*
          - arn:$partition:ssm:$here:parameter/regrow/$cluster/slack-webhook
  # KMS checks both an alias and its key.
  Aliases:
    Resource: ["arn:$partition:kms:$here:alias/regrow-$cluster-*", "arn:$partition:kms:$here:key/*"]

  Tagged: {Resource: "*", Condition: *tagged}

  # An existing cluster. Its groups, instances and load balancers have no tag before `install`.
  TagsToAdd:
    Resource: &taggable
      - arn:$partition:autoscaling:$here:autoScalingGroup:*
      - arn:$partition:ec2:$here:instance/*
      - arn:$partition:elasticloadbalancing:$here:loadbalancer/*
      - arn:$partition:elasticloadbalancing:$here:targetgroup/*
    Condition:
      <<: &own_keys
        ForAllValues:StringLike: {aws:TagKeys: "regrow:*"}
        # Without any key, ec2:DeleteTags deletes all tags.
        "Null": {aws:TagKeys: "false"}
      StringEqualsIfExists:
        aws:ResourceTag/regrow:cluster: $cluster
        aws:RequestTag/regrow:cluster: $cluster
  TagsToRemove:
    Resource: *taggable
    Condition:
      <<: *own_keys
      StringEqualsIfExists: {aws:ResourceTag/regrow:cluster: $cluster}
  Eks:
    Resource:
      - arn:$partition:eks:$here:cluster/$eks
      - arn:$partition:eks:$here:access-entry/$eks/role/$account/regrow-$cluster-*

  # The machines and the network of a created cluster.
  Groups:
    Resource: arn:$partition:autoscaling:$here:autoScalingGroup:*:autoScalingGroupName/regrow-$cluster-*
  OfStacks:
    Resource: arn:$partition:ec2:$here:*
    Condition: {StringLike: {aws:ResourceTag/aws:cloudformation:stack-name: $stack-*}}
  OfLoadBalancerController:
    Resource: arn:$partition:ec2:$here:security-group/*
    Condition: {StringEquals: {aws:ResourceTag/elbv2.k8s.aws/cluster: $cluster}}
  # Images and shared subnets belong to other accounts.
  Launches: {Resource: "arn:$partition:ec2:$region:*:*"}
  TagsAtCreation:
    Resource: arn:$partition:ec2:$region:*:*
    Condition: {StringEquals: {ec2:CreateAction: [RunInstances, CreateImage]}}
  Shell: {Resource: "arn:$partition:ssm:$region:*:document/AWS-RunShellScript"}

  # Images.
  StockImages: {Resource: "arn:$partition:ssm:$region:*:parameter/aws/service/*"}
  Builders:
    Resource: arn:$partition:ec2:$here:instance/*
    Condition: {StringLike: {aws:ResourceTag/regrow:builder: regrow-builder-*}}
  Schedules: {Resource: "arn:$partition:scheduler:$here:schedule/default/regrow-builder-*"}
  NewImages:
    Resource: &images ["arn:$partition:ec2:$region:*:image/*", "arn:$partition:ec2:$region:*:snapshot/*"]
  BuiltImages:
    Resource: *images
    Condition: {"Null": {aws:ResourceTag/regrow:image-fingerprint: "false"}}
  UsedImages:
    Resource: arn:$partition:ec2:$region:*:image/*
    Condition: {"ForAllValues:StringEquals": {aws:TagKeys: "regrow:used-by:$cluster"}}

# CloudFormation acts with the permissions of its caller. These are the `handlers` of AWS's resource
# provider schemas, without those for properties that Regrow does not use.
resource_types:
  AWS::AutoScaling::AutoScalingGroup:
    Groups: >-
      autoscaling:CreateAutoScalingGroup autoscaling:UpdateAutoScalingGroup
      autoscaling:DeleteAutoScalingGroup autoscaling:CreateOrUpdateTags autoscaling:DeleteTags
      autoscaling:PutLifecycleHook autoscaling:DeleteLifecycleHook
      autoscaling:SuspendProcesses autoscaling:ResumeProcesses
    Anywhere: autoscaling:Describe* ec2:Describe* elasticloadbalancing:Describe*
    # Auto Scaling checks that its caller could launch the template.
    Launches: ec2:RunInstances
    TagsAtCreation: ec2:CreateTags
    PassedRoles: iam:PassRole
    ServiceLinkedRoles: iam:CreateServiceLinkedRole
  AWS::AutoScaling::LifecycleHook:
    Groups: autoscaling:PutLifecycleHook autoscaling:DeleteLifecycleHook
    Anywhere: autoscaling:DescribeLifecycleHooks
  AWS::Chatbot::SlackChannelConfiguration:
    Slack: chatbot:UpdateSlackChannelConfiguration chatbot:DeleteSlackChannelConfiguration
    ByCloudFormation: >-
      chatbot:CreateSlackChannelConfiguration chatbot:DescribeSlackChannelConfigurations
      chatbot:ListAssociations chatbot:ListTagsForResource chatbot:TagResource chatbot:UntagResource
    PassedRoles: iam:PassRole
    ServiceLinkedRoles: iam:CreateServiceLinkedRole
  AWS::CloudWatch::Alarm:
    Alarms: >-
      cloudwatch:PutMetricAlarm cloudwatch:DeleteAlarms
      cloudwatch:ListTagsForResource cloudwatch:TagResource cloudwatch:UntagResource
    Anywhere: cloudwatch:DescribeAlarms
  AWS::CloudWatch::Dashboard:
    Dashboard: >-
      cloudwatch:PutDashboard cloudwatch:DeleteDashboards cloudwatch:GetDashboard
      cloudwatch:ListTagsForResource cloudwatch:TagResource cloudwatch:UntagResource
  AWS::DynamoDB::Table:
    Table: >-
      dynamodb:CreateTable dynamodb:UpdateTable dynamodb:DeleteTable dynamodb:DescribeTable
      dynamodb:UpdateContinuousBackups dynamodb:DescribeContinuousBackups
      dynamodb:UpdateTimeToLive dynamodb:DescribeTimeToLive dynamodb:DescribeContributorInsights
      dynamodb:DescribeKinesisStreamingDestination dynamodb:GetResourcePolicy
      dynamodb:ListTagsOfResource dynamodb:TagResource dynamodb:UntagResource
  AWS::EC2::EIP:
    ByCloudFormation: ec2:AllocateAddress ec2:DisassociateAddress ec2:CreateTags ec2:DeleteTags
    OfStacks: ec2:ReleaseAddress
    Anywhere: &describe ec2:Describe*
  AWS::EC2::Instance:
    Launches: ec2:RunInstances
    TagsAtCreation: ec2:CreateTags
    ByCloudFormation: ec2:CreateTags ssm:DescribeAssociation ssm:ListAssociations
    Builders: ec2:TerminateInstances
    PassedRoles: iam:PassRole
    Anywhere: *describe
  AWS::EC2::InternetGateway:
    ByCloudFormation: ec2:CreateInternetGateway ec2:CreateTags ec2:DeleteTags
    OfStacks: ec2:DeleteInternetGateway
    Anywhere: *describe
  # Launch templates and endpoints get no tags from their stack.
  AWS::EC2::LaunchTemplate:
    ByCloudFormation: >-
      ec2:CreateLaunchTemplate ec2:CreateLaunchTemplateVersion ec2:DeleteLaunchTemplate
      ec2:CreateTags ec2:DeleteTags
    Anywhere: *describe
  AWS::EC2::NatGateway:
    ByCloudFormation: ec2:CreateNatGateway ec2:CreateTags ec2:DeleteTags
    OfStacks: ec2:DeleteNatGateway
    Anywhere: *describe
  AWS::EC2::Route:
    OfStacks: ec2:CreateRoute ec2:ReplaceRoute ec2:DeleteRoute
    Anywhere: *describe
  AWS::EC2::RouteTable:
    ByCloudFormation: ec2:CreateRouteTable ec2:CreateTags ec2:DeleteTags
    OfStacks: ec2:DeleteRouteTable
    Anywhere: *describe
  AWS::EC2::SecurityGroup:
    ByCloudFormation: ec2:CreateSecurityGroup ec2:CreateTags ec2:DeleteTags
    OfStacks: >-
      ec2:AuthorizeSecurityGroupIngress ec2:RevokeSecurityGroupIngress
      ec2:UpdateSecurityGroupRuleDescriptionsIngress ec2:DeleteSecurityGroup
    Anywhere: *describe
  AWS::EC2::SecurityGroupIngress:
    OfStacks: >-
      ec2:AuthorizeSecurityGroupIngress ec2:RevokeSecurityGroupIngress
      ec2:UpdateSecurityGroupRuleDescriptionsIngress
    Anywhere: *describe
  AWS::EC2::Subnet:
    ByCloudFormation: ec2:CreateSubnet ec2:ModifySubnetAttribute ec2:CreateTags ec2:DeleteTags
    OfStacks: ec2:DeleteSubnet
    Anywhere: *describe
  AWS::EC2::SubnetRouteTableAssociation:
    OfStacks: ec2:AssociateRouteTable ec2:ReplaceRouteTableAssociation ec2:DisassociateRouteTable
    Anywhere: *describe
  AWS::EC2::VPC:
    ByCloudFormation: ec2:CreateVpc ec2:ModifyVpcAttribute ec2:CreateTags ec2:DeleteTags
    OfStacks: ec2:DeleteVpc
    Anywhere: *describe
  AWS::EC2::VPCEndpoint:
    ByCloudFormation: >-
      ec2:CreateVpcEndpoint ec2:ModifyVpcEndpoint ec2:DeleteVpcEndpoints
      ec2:CreateTags ec2:DeleteTags route53:AssociateVPCWithHostedZone
    Anywhere: *describe
  AWS::EC2::VPCGatewayAttachment:
    OfStacks: ec2:AttachInternetGateway ec2:DetachInternetGateway
    Anywhere: *describe
  # CloudFormation chooses the names of these three.
  AWS::ElasticLoadBalancingV2::Listener:
    Tagged: elasticloadbalancing:CreateListener
    ByCloudFormation: >-
      elasticloadbalancing:ModifyListener elasticloadbalancing:ModifyListenerAttributes
      elasticloadbalancing:DeleteListener
      elasticloadbalancing:AddTags elasticloadbalancing:RemoveTags
    Anywhere: elasticloadbalancing:Describe*
  AWS::ElasticLoadBalancingV2::LoadBalancer:
    ByCloudFormation: >-
      elasticloadbalancing:CreateLoadBalancer
      elasticloadbalancing:AddTags elasticloadbalancing:RemoveTags
    Tagged: >-
      elasticloadbalancing:ModifyLoadBalancerAttributes elasticloadbalancing:SetSubnets
      elasticloadbalancing:DeleteLoadBalancer
    Anywhere: elasticloadbalancing:Describe*
    ServiceLinkedRoles: iam:CreateServiceLinkedRole
  AWS::ElasticLoadBalancingV2::TargetGroup:
    ByCloudFormation: >-
      elasticloadbalancing:CreateTargetGroup
      elasticloadbalancing:AddTags elasticloadbalancing:RemoveTags
    Tagged: >-
      elasticloadbalancing:ModifyTargetGroup elasticloadbalancing:ModifyTargetGroupAttributes
      elasticloadbalancing:DeleteTargetGroup
    Anywhere: elasticloadbalancing:Describe*
  AWS::Events::Rule:
    Rules: >-
      events:PutRule events:DeleteRule events:DescribeRule
      events:PutTargets events:RemoveTargets events:ListTargetsByRule
      events:ListTagsForResource events:TagResource events:UntagResource
  AWS::IAM::InstanceProfile:
    InstanceProfiles: >-
      iam:CreateInstanceProfile iam:DeleteInstanceProfile iam:GetInstanceProfile
      iam:AddRoleToInstanceProfile iam:RemoveRoleFromInstanceProfile
    PassedRoles: iam:PassRole
  AWS::IAM::ManagedPolicy:
    Policies: >-
      iam:CreatePolicy iam:DeletePolicy iam:GetPolicy iam:ListEntitiesForPolicy
      iam:CreatePolicyVersion iam:DeletePolicyVersion iam:GetPolicyVersion iam:ListPolicyVersions
    RolesWithBoundary: iam:AttachRolePolicy iam:DetachRolePolicy
  AWS::IAM::OIDCProvider:
    Issuer: >-
      iam:CreateOpenIDConnectProvider iam:DeleteOpenIDConnectProvider iam:GetOpenIDConnectProvider
      iam:ListOpenIDConnectProviderTags iam:TagOpenIDConnectProvider iam:UntagOpenIDConnectProvider
  AWS::IAM::Policy:
    RolesWithBoundary: iam:PutRolePolicy iam:DeleteRolePolicy
    Roles: iam:GetRolePolicy
  AWS::IAM::Role:
    RolesWithBoundary: >-
      iam:CreateRole iam:PutRolePermissionsBoundary iam:UpdateAssumeRolePolicy
      iam:PutRolePolicy iam:DeleteRolePolicy iam:AttachRolePolicy iam:DetachRolePolicy
    Roles: >-
      iam:DeleteRole iam:GetRole iam:GetRolePolicy iam:ListAttachedRolePolicies
      iam:ListRolePolicies iam:TagRole iam:UntagRole
  AWS::KMS::Alias:
    Aliases: kms:CreateAlias kms:UpdateAlias kms:DeleteAlias
    ByCloudFormation: kms:ListAliases
  # KMS may need five minutes until the tag of a new key counts.
  AWS::KMS::Key:
    ByCloudFormation: >-
      kms:CreateKey kms:DescribeKey kms:EnableKeyRotation kms:GetKeyPolicy kms:GetKeyRotationStatus
      kms:PutKeyPolicy kms:ListResourceTags kms:TagResource kms:UntagResource
    Keys: kms:PutKeyPolicy kms:UpdateKeyDescription kms:ScheduleKeyDeletion
  AWS::S3::Bucket:
    Buckets: >-
      s3:CreateBucket s3:DeleteBucket s3:ListBucket s3:PutBucketPublicAccessBlock
      s3:PutBucketVersioning s3:PutEncryptionConfiguration s3:PutLifecycleConfiguration
      s3:PutBucketTagging s3:ListTagsForResource s3:TagResource s3:UntagResource
      s3:GetBucket* s3:Get*Configuration
  AWS::S3::BucketPolicy:
    Buckets: s3:PutBucketPolicy s3:DeleteBucketPolicy s3:GetBucketPolicy
  AWS::SNS::Subscription:
    Topics: sns:Subscribe sns:Unsubscribe sns:GetSubscriptionAttributes
  AWS::SNS::Topic:
    Topics: >-
      sns:CreateTopic sns:DeleteTopic sns:GetTopicAttributes sns:SetTopicAttributes
      sns:GetDataProtectionPolicy sns:ListSubscriptionsByTopic
      sns:ListTagsForResource sns:TagResource sns:UntagResource
  AWS::SQS::Queue:
    Queues: >-
      sqs:CreateQueue sqs:DeleteQueue sqs:GetQueueUrl sqs:GetQueueAttributes sqs:SetQueueAttributes
      sqs:ListQueueTags sqs:TagQueue sqs:UntagQueue
  AWS::SQS::QueuePolicy:
    Queues: sqs:SetQueueAttributes
  AWS::SSM::Document:
    Documents: >-
      ssm:CreateDocument ssm:UpdateDocument ssm:UpdateDocumentDefaultVersion ssm:DeleteDocument
      ssm:DescribeDocument ssm:GetDocument
      ssm:ListTagsForResource ssm:AddTagsToResource ssm:RemoveTagsFromResource
  AWS::Scheduler::Schedule:
    Schedules: scheduler:CreateSchedule scheduler:DeleteSchedule scheduler:GetSchedule
    PassedRoles: iam:PassRole

# The calls of the commands themselves and of chalice. To create a lost part again, a command uses
# the actions of the part's resource type.
commands:
  always:
    Stacks: >-
      cloudformation:CreateStack cloudformation:UpdateStack cloudformation:DeleteStack
      cloudformation:DescribeStacks cloudformation:DescribeStackEvents
      cloudformation:DescribeStackResource cloudformation:DescribeStackResources
      cloudformation:DescribeEvents cloudformation:GetTemplate
      cloudformation:TagResource cloudformation:UntagResource
    Functions: >-
      lambda:CreateFunction lambda:DeleteFunction lambda:InvokeFunction lambda:GetFunction
      lambda:GetFunctionConfiguration lambda:UpdateFunctionConfiguration lambda:UpdateFunctionCode
      lambda:GetPolicy lambda:AddPermission lambda:DeleteFunctionConcurrency
      lambda:GetFunctionRecursionConfig lambda:PutFunctionRecursionConfig
      lambda:GetFunctionEventInvokeConfig lambda:PutFunctionEventInvokeConfig
      lambda:ListTags lambda:TagResource lambda:UntagResource
    PassedRoles: iam:PassRole
    Mappings: >-
      lambda:CreateEventSourceMapping lambda:UpdateEventSourceMapping
      lambda:DeleteEventSourceMapping
    AnyMapping: lambda:ListTags lambda:TagResource lambda:UntagResource
    Rules: >-
      events:PutRule events:EnableRule events:DeleteRule events:DescribeRule
      events:PutTargets events:RemoveTargets events:ListTargetsByRule
      events:ListTagsForResource events:TagResource events:UntagResource
    Logs: >-
      logs:CreateLogGroup logs:PutRetentionPolicy
      logs:ListTagsForResource logs:TagResource logs:UntagResource
    Parameters: >-
      ssm:GetParameter ssm:GetParameters ssm:GetParametersByPath ssm:PutParameter
      ssm:GetParameterHistory ssm:DeleteParameter ssm:DeleteParameters
      ssm:ListTagsForResource ssm:AddTagsToResource ssm:RemoveTagsFromResource
    Secrets: kms:Decrypt kms:Encrypt kms:GenerateDataKey
    Keys: kms:EnableKey kms:CancelKeyDeletion
    # The user may name any key for the secrets, and any key may be the default of EBS.
    AnyKey: kms:DescribeKey
    # These show what the caller and a worker's role may do.
    AnyInstanceProfile: iam:GetInstanceProfile
    AnyRoleOrUser: iam:GetRole iam:SimulatePrincipalPolicy
    Topics: sns:GetTopicAttributes sns:ListSubscriptionsByTopic sns:Subscribe sns:Unsubscribe
    Table: dynamodb:GetItem
    HoldersOfPolicies: iam:DetachRolePolicy iam:DetachUserPolicy iam:DetachGroupPolicy
    # A deleted mapping names no function. Lambda checks a function's VPC as its caller.
    Anywhere: >-
      autoscaling:DescribeAutoScalingGroups autoscaling:DescribeLifecycleHooks
      autoscaling:DescribeWarmPool ec2:DescribeDhcpOptions ec2:DescribeInstances
      ec2:DescribeNetworkInterfaces ec2:DescribeRouteTables ec2:DescribeSecurityGroups
      ec2:DescribeSubnets ec2:DescribeVpcAttribute ec2:DescribeVpcEndpoints ec2:DescribeVpcs
      ec2:GetSecurityGroupsForVpc events:ListRules lambda:GetAccountSettings
      lambda:GetEventSourceMapping lambda:ListEventSourceMappings lambda:ListFunctions
      logs:DescribeLogGroups ssm:DescribeParameters
  install:
    TagsToAdd: autoscaling:CreateOrUpdateTags ec2:CreateTags elasticloadbalancing:AddTags
    TagsToRemove: autoscaling:DeleteTags ec2:DeleteTags elasticloadbalancing:RemoveTags
    Tagged: >-
      autoscaling:PutLifecycleHook autoscaling:DeleteLifecycleHook
      autoscaling:CompleteLifecycleAction autoscaling:ResumeProcesses
      autoscaling:UpdateAutoScalingGroup elasticloadbalancing:RegisterTargets
      elasticloadbalancing:RegisterInstancesWithLoadBalancer
    # ListBucket shows whether another region has the name of the snapshot bucket.
    # The others update the bucket of a protected cluster.
    Buckets: s3:ListBucket s3:GetBucketPolicy s3:PutBucketPolicy s3:GetReplicationConfiguration
    Anywhere: >-
      autoscaling:DescribeAutoScalingInstances autoscaling:DescribeInstanceRefreshes
      ec2:DescribeInstanceStatus ec2:DescribeLaunchTemplateVersions ec2:DescribeSnapshots
      ec2:DescribeSpotInstanceRequests elasticloadbalancing:DescribeInstanceHealth
      elasticloadbalancing:DescribeTags elasticloadbalancing:DescribeTargetHealth
      events:ListRuleNamesByTarget events:DescribeRule
  eks:
    Eks: >-
      eks:DescribeCluster eks:ListAccessEntries eks:DescribeAccessEntry
      eks:CreateAccessEntry eks:UpdateAccessEntry eks:DeleteAccessEntry
    Anywhere: eks:ListClusters
  create:
    Groups: >-
      autoscaling:UpdateAutoScalingGroup autoscaling:CreateOrUpdateTags autoscaling:DeleteTags
      autoscaling:SuspendProcesses autoscaling:ResumeProcesses autoscaling:DeleteLifecycleHook
      autoscaling:SetInstanceProtection autoscaling:TerminateInstanceInAutoScalingGroup
    Documents: ssm:SendCommand
    Shell: ssm:SendCommand
    Tagged: ec2:GetConsoleOutput ssm:SendCommand
    Queues: sqs:GetQueueUrl sqs:SendMessage
    Manifests: s3:PutObject s3:PutObjectTagging s3:DeleteObject s3:DeleteObjectVersion
    OfLoadBalancerController: ec2:DeleteSecurityGroup
    Anywhere: >-
      cloudformation:DescribeStacks cloudformation:ListStacks ec2:GetEbsDefaultKmsKeyId
      ec2:GetEbsEncryptionByDefault freetier:GetAccountPlanState kms:ListKeys pricing:GetProducts
      servicequotas:GetServiceQuota ssm:GetCommandInvocation ssm:ListDocuments
  image:
    StockImages: ssm:GetParameter
    Builders: ec2:CreateImage ec2:CreateTags ssm:SendCommand
    NewImages: ec2:CreateImage
    TagsAtCreation: ec2:CreateTags
    UsedImages: ec2:CreateTags
    BuiltImages: ec2:DeregisterImage ec2:DeleteSnapshot
    Anywhere: ssm:DescribeInstanceInformation
  pod_identity:
    IssuerFiles: s3:PutObject s3:DeleteObject
    AnyPolicy: iam:GetPolicy
    Anywhere: s3:GetAccountPublicAccessBlock
  # A snapshot has all Secrets, so only `regrow policy create --from-backup` adds these.
  from_backup:
    Snapshots: s3:GetObject s3:GetObjectTagging s3:PutObjectTagging s3:DeleteObjectTagging
  with_boundary:
    TheBoundary: >-
      iam:CreatePolicy iam:CreatePolicyVersion iam:SetDefaultPolicyVersion
      iam:DeletePolicyVersion iam:DeletePolicy
  without_boundary:
    Roles: iam:DeleteRolePermissionsBoundary

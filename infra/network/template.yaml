AWSTemplateFormatVersion: "2010-09-09"
Description: >-
  A VPC for one cluster, for those who have no subnets to give: a private subnet in each of two or three zones, and ways
  from them to every service of AWS that machines and functions call. Each zone has its own way out, so that a zone that
  fails takes no other with it, least of all the functions that are to repair what it cost.

Parameters:
  Trial: {Type: String, Default: "no", AllowedValues: ["no", "yes"]}
  ClusterName:
    Type: String
    AllowedPattern: "^[a-z][a-z0-9-]{0,27}$"
    ConstraintDescription: a lower-case letter, then up to 27 lower-case letters, digits or hyphens
  Cidr:
    Type: String
    Default: 10.60.0.0/16
    AllowedPattern: "^(10\\.([0-9]|[1-8][0-9]|9[0-5]|11[2-9]|1[2-9][0-9]|2[0-4][0-9]|25[0-5])|172\\.(1[6-9]|2[0-9]|3[01])|192\\.168)\\.0\\.0/16$"
    ConstraintDescription: a private network of the form 10.60.0.0/16, and none from 10.96 to 10.111, where kubeadm has services
  Zones:
    Type: Number
    Default: 3
    AllowedValues: [2, 3]
    Description: Some regions have no third one.
  ZoneNames:
    Type: CommaDelimitedList
    Default: ""
    AllowedPattern: "^([a-z0-9-]+)?$"
    ConstraintDescription: names of Availability Zones, such as us-east-1a,us-east-1b
    Description: As many Availability Zones. Left out, they are the first ones that AWS lists, which may change.
  WayOut:
    Type: String
    Default: nat
    AllowedValues: [nat, endpoints]
    Description: >-
      nat: the internet, too, from where images of containers may come. endpoints: AWS alone, by interfaces of its own in
      each subnet; all images must be on the machines or in EcrRepositories. It costs more than NAT.
  SurviveZones:
    Type: String
    Default: "false"
    AllowedValues: ["true", "false"]
    Description: Whether Regrow may shift groups away from an impaired zone. That needs another endpoint.
  PodIdentity:
    Type: String
    Default: "off"
    AllowedValues: ["off", "prepare", "on"]
  EcrRepositories:
    Type: CommaDelimitedList
    Default: ""
    AllowedPattern: "^(arn:[a-z0-9:._/*-]+)?$"
    ConstraintDescription: the ARNs of repositories that machines may pull

Conditions:
  IsTrial: !Equals [!Ref Trial, "yes"]
  HasZoneNames: !Not [!Equals [!Join ["", !Ref ZoneNames], ""]]
  HasThirdZone: !Equals [!Ref Zones, 3]
  HasNat: !Equals [!Ref WayOut, nat]
  HasNatInThirdZone: !And [{Condition: HasNat}, {Condition: HasThirdZone}]
  HasEndpoints: !Not [{Condition: HasNat}]
  HasShiftEndpoint: !And [{Condition: HasEndpoints}, !Equals [!Ref SurviveZones, "true"]]
  HasEcrEndpoints: !And [{Condition: HasEndpoints}, !Not [!Equals [!Join ["", !Ref EcrRepositories], ""]]]
  HasStsEndpoint: !And [{Condition: HasEndpoints}, !Not [!Equals [!Ref PodIdentity, "off"]]]
  # Regions of 2024 and later have no endpoint `ec2messages`. The SSM Agent uses `ssmmessages` there
  # (Systems Manager user guide, "Reference: ec2messages, ssmmessages, and other API operations").
  IsNewRegion: !Or
    - !Equals [!Ref "AWS::Region", ap-east-2]
    - !Equals [!Ref "AWS::Region", ap-southeast-5]
    - !Equals [!Ref "AWS::Region", ap-southeast-6]
    - !Equals [!Ref "AWS::Region", ap-southeast-7]
    - !Equals [!Ref "AWS::Region", eusc-de-east-1]
    - !Equals [!Ref "AWS::Region", mx-central-1]
    - !Equals [!Ref "AWS::Region", sa-west-1]
  HasEc2Messages: !And [{Condition: HasEndpoints}, !Not [{Condition: IsNewRegion}]]

Resources:
  Vpc:
    Type: AWS::EC2::VPC
    Properties:
      CidrBlock: !Ref Cidr
      EnableDnsSupport: true
      # Endpoints need this for their private names.
      EnableDnsHostnames: true
      Tags:
        - {Key: "regrow:cluster", Value: !Ref ClusterName}
        - {Key: Name, Value: !Sub "regrow-${ClusterName}"}

  FirstSubnet:
    Type: AWS::EC2::Subnet
    Properties:
      VpcId: !Ref Vpc
      AvailabilityZone: !Select [0, !If [HasZoneNames, !Ref ZoneNames, !GetAZs ""]]
      CidrBlock: !Sub ["${Begin}.0.0/18", {Begin: !Select [0, !Split [".0.0/16", !Ref Cidr]]}]
      MapPublicIpOnLaunch: false
      Tags:
        - {Key: "regrow:cluster", Value: !Ref ClusterName}
        - {Key: Name, Value: !Sub "regrow-${ClusterName} private 1"}

  FirstRouteTable:
    Type: AWS::EC2::RouteTable
    # CloudFormation refuses an update that changes only parameters and conditions.
    Metadata: {Trial: !Ref Trial}
    Properties:
      VpcId: !Ref Vpc
      Tags:
        - {Key: "regrow:cluster", Value: !Ref ClusterName}
        - {Key: Name, Value: !Sub "regrow-${ClusterName} private 1"}

  FirstRouteTableOfSubnet:
    Type: AWS::EC2::SubnetRouteTableAssociation
    Properties: {SubnetId: !Ref FirstSubnet, RouteTableId: !Ref FirstRouteTable}

  SecondSubnet:
    Type: AWS::EC2::Subnet
    Properties:
      VpcId: !Ref Vpc
      AvailabilityZone: !Select [1, !If [HasZoneNames, !Ref ZoneNames, !GetAZs ""]]
      CidrBlock: !Sub ["${Begin}.64.0/18", {Begin: !Select [0, !Split [".0.0/16", !Ref Cidr]]}]
      MapPublicIpOnLaunch: false
      Tags:
        - {Key: "regrow:cluster", Value: !Ref ClusterName}
        - {Key: Name, Value: !Sub "regrow-${ClusterName} private 2"}

  SecondRouteTable:
    Type: AWS::EC2::RouteTable
    Properties:
      VpcId: !Ref Vpc
      Tags:
        - {Key: "regrow:cluster", Value: !Ref ClusterName}
        - {Key: Name, Value: !Sub "regrow-${ClusterName} private 2"}

  SecondRouteTableOfSubnet:
    Type: AWS::EC2::SubnetRouteTableAssociation
    Properties: {SubnetId: !Ref SecondSubnet, RouteTableId: !Ref SecondRouteTable}

  ThirdSubnet:
    Type: AWS::EC2::Subnet
    Condition: HasThirdZone
    Properties:
      VpcId: !Ref Vpc
      AvailabilityZone: !Select [2, !If [HasZoneNames, !Ref ZoneNames, !GetAZs ""]]
      CidrBlock: !Sub ["${Begin}.128.0/18", {Begin: !Select [0, !Split [".0.0/16", !Ref Cidr]]}]
      MapPublicIpOnLaunch: false
      Tags:
        - {Key: "regrow:cluster", Value: !Ref ClusterName}
        - {Key: Name, Value: !Sub "regrow-${ClusterName} private 3"}

  ThirdRouteTable:
    Type: AWS::EC2::RouteTable
    Condition: HasThirdZone
    Properties:
      VpcId: !Ref Vpc
      Tags:
        - {Key: "regrow:cluster", Value: !Ref ClusterName}
        - {Key: Name, Value: !Sub "regrow-${ClusterName} private 3"}

  ThirdRouteTableOfSubnet:
    Type: AWS::EC2::SubnetRouteTableAssociation
    Condition: HasThirdZone
    Properties: {SubnetId: !Ref ThirdSubnet, RouteTableId: !Ref ThirdRouteTable}

  # Both endpoints cost nothing. They keep the traffic of snapshots and the table off the NAT
  # gateways.
  ToTables:
    Type: AWS::EC2::VPCEndpoint
    Properties:
      VpcEndpointType: Gateway
      VpcId: !Ref Vpc
      ServiceName: !Sub com.amazonaws.${AWS::Region}.dynamodb
      Tags: !If [IsTrial, [{Key: regrow-trial, Value: !Ref ClusterName}], !Ref AWS::NoValue]
      RouteTableIds: [!Ref FirstRouteTable, !Ref SecondRouteTable, !If [HasThirdZone, !Ref ThirdRouteTable, !Ref "AWS::NoValue"]]

  ToBuckets:
    Type: AWS::EC2::VPCEndpoint
    Properties:
      VpcEndpointType: Gateway
      VpcId: !Ref Vpc
      ServiceName: !Sub com.amazonaws.${AWS::Region}.s3
      Tags: !If [IsTrial, [{Key: regrow-trial, Value: !Ref ClusterName}], !Ref AWS::NoValue]
      RouteTableIds: [!Ref FirstRouteTable, !Ref SecondRouteTable, !If [HasThirdZone, !Ref ThirdRouteTable, !Ref "AWS::NoValue"]]

  # The way out through NAT gateways.
  InternetGateway:
    Type: AWS::EC2::InternetGateway
    Condition: HasNat
    Properties:
      Tags:
        - {Key: "regrow:cluster", Value: !Ref ClusterName}
        - {Key: Name, Value: !Sub "regrow-${ClusterName}"}

  InternetGatewayOfVpc:
    Type: AWS::EC2::VPCGatewayAttachment
    Condition: HasNat
    Properties: {VpcId: !Ref Vpc, InternetGatewayId: !Ref InternetGateway}

  PublicRouteTable:
    Type: AWS::EC2::RouteTable
    Condition: HasNat
    Properties:
      VpcId: !Ref Vpc
      Tags:
        - {Key: "regrow:cluster", Value: !Ref ClusterName}
        - {Key: Name, Value: !Sub "regrow-${ClusterName} public"}

  PublicRoute:
    Type: AWS::EC2::Route
    Condition: HasNat
    DependsOn: InternetGatewayOfVpc
    Properties: {RouteTableId: !Ref PublicRouteTable, DestinationCidrBlock: 0.0.0.0/0, GatewayId: !Ref InternetGateway}

  FirstPublicSubnet:
    Type: AWS::EC2::Subnet
    Condition: HasNat
    Properties:
      VpcId: !Ref Vpc
      AvailabilityZone: !Select [0, !If [HasZoneNames, !Ref ZoneNames, !GetAZs ""]]
      CidrBlock: !Sub ["${Begin}.192.0/20", {Begin: !Select [0, !Split [".0.0/16", !Ref Cidr]]}]
      MapPublicIpOnLaunch: false
      Tags:
        - {Key: "regrow:cluster", Value: !Ref ClusterName}
        - {Key: Name, Value: !Sub "regrow-${ClusterName} public 1"}

  FirstPublicRouteTableOfSubnet:
    Type: AWS::EC2::SubnetRouteTableAssociation
    Condition: HasNat
    Properties: {SubnetId: !Ref FirstPublicSubnet, RouteTableId: !Ref PublicRouteTable}

  FirstAddress:
    Type: AWS::EC2::EIP
    Condition: HasNat
    DependsOn: InternetGatewayOfVpc
    Properties:
      Domain: vpc
      Tags:
        - {Key: "regrow:cluster", Value: !Ref ClusterName}
        - {Key: Name, Value: !Sub "regrow-${ClusterName} NAT 1"}

  FirstNat:
    Type: AWS::EC2::NatGateway
    Condition: HasNat
    DependsOn: PublicRoute
    Properties:
      AllocationId: !GetAtt FirstAddress.AllocationId
      SubnetId: !Ref FirstPublicSubnet
      Tags:
        - {Key: "regrow:cluster", Value: !Ref ClusterName}
        - {Key: Name, Value: !Sub "regrow-${ClusterName} NAT 1"}

  FirstRouteOut:
    Type: AWS::EC2::Route
    Condition: HasNat
    Properties: {RouteTableId: !Ref FirstRouteTable, DestinationCidrBlock: 0.0.0.0/0, NatGatewayId: !Ref FirstNat}

  SecondPublicSubnet:
    Type: AWS::EC2::Subnet
    Condition: HasNat
    Properties:
      VpcId: !Ref Vpc
      AvailabilityZone: !Select [1, !If [HasZoneNames, !Ref ZoneNames, !GetAZs ""]]
      CidrBlock: !Sub ["${Begin}.208.0/20", {Begin: !Select [0, !Split [".0.0/16", !Ref Cidr]]}]
      MapPublicIpOnLaunch: false
      Tags:
        - {Key: "regrow:cluster", Value: !Ref ClusterName}
        - {Key: Name, Value: !Sub "regrow-${ClusterName} public 2"}

  SecondPublicRouteTableOfSubnet:
    Type: AWS::EC2::SubnetRouteTableAssociation
    Condition: HasNat
    Properties: {SubnetId: !Ref SecondPublicSubnet, RouteTableId: !Ref PublicRouteTable}

  SecondAddress:
    Type: AWS::EC2::EIP
    Condition: HasNat
    DependsOn: InternetGatewayOfVpc
    Properties:
      Domain: vpc
      Tags:
        - {Key: "regrow:cluster", Value: !Ref ClusterName}
        - {Key: Name, Value: !Sub "regrow-${ClusterName} NAT 2"}

  SecondNat:
    Type: AWS::EC2::NatGateway
    Condition: HasNat
    DependsOn: PublicRoute
    Properties:
      AllocationId: !GetAtt SecondAddress.AllocationId
      SubnetId: !Ref SecondPublicSubnet
      Tags:
        - {Key: "regrow:cluster", Value: !Ref ClusterName}
        - {Key: Name, Value: !Sub "regrow-${ClusterName} NAT 2"}

  SecondRouteOut:
    Type: AWS::EC2::Route
    Condition: HasNat
    Properties: {RouteTableId: !Ref SecondRouteTable, DestinationCidrBlock: 0.0.0.0/0, NatGatewayId: !Ref SecondNat}

  ThirdPublicSubnet:
    Type: AWS::EC2::Subnet
    Condition: HasNatInThirdZone
    Properties:
      VpcId: !Ref Vpc
      AvailabilityZone: !Select [2, !If [HasZoneNames, !Ref ZoneNames, !GetAZs ""]]
      CidrBlock: !Sub ["${Begin}.224.0/20", {Begin: !Select [0, !Split [".0.0/16", !Ref Cidr]]}]
      MapPublicIpOnLaunch: false
      Tags:
        - {Key: "regrow:cluster", Value: !Ref ClusterName}
        - {Key: Name, Value: !Sub "regrow-${ClusterName} public 3"}

  ThirdPublicRouteTableOfSubnet:
    Type: AWS::EC2::SubnetRouteTableAssociation
    Condition: HasNatInThirdZone
    Properties: {SubnetId: !Ref ThirdPublicSubnet, RouteTableId: !Ref PublicRouteTable}

  ThirdAddress:
    Type: AWS::EC2::EIP
    Condition: HasNatInThirdZone
    DependsOn: InternetGatewayOfVpc
    Properties:
      Domain: vpc
      Tags:
        - {Key: "regrow:cluster", Value: !Ref ClusterName}
        - {Key: Name, Value: !Sub "regrow-${ClusterName} NAT 3"}

  ThirdNat:
    Type: AWS::EC2::NatGateway
    Condition: HasNatInThirdZone
    DependsOn: PublicRoute
    Properties:
      AllocationId: !GetAtt ThirdAddress.AllocationId
      SubnetId: !Ref ThirdPublicSubnet
      Tags:
        - {Key: "regrow:cluster", Value: !Ref ClusterName}
        - {Key: Name, Value: !Sub "regrow-${ClusterName} NAT 3"}

  ThirdRouteOut:
    Type: AWS::EC2::Route
    Condition: HasNatInThirdZone
    Properties: {RouteTableId: !Ref ThirdRouteTable, DestinationCidrBlock: 0.0.0.0/0, NatGatewayId: !Ref ThirdNat}

  # The way out through endpoints. Each AWS service that a role in infra/cluster or infra/remediator
  # may call from inside the VPC has one. KMS and CloudWatch Logs need none, because SSM calls KMS,
  # and Lambda writes the logs.
  EndpointSecurityGroup:
    Type: AWS::EC2::SecurityGroup
    Condition: HasEndpoints
    Properties:
      GroupDescription: Endpoints of AWS services
      VpcId: !Ref Vpc
      SecurityGroupIngress:
        - {IpProtocol: tcp, FromPort: 443, ToPort: 443, CidrIp: !Ref Cidr, Description: Machines and functions}
      Tags:
        - {Key: "regrow:cluster", Value: !Ref ClusterName}
        - {Key: Name, Value: !Sub "regrow-${ClusterName} endpoints"}

  ToSsm:
    Type: AWS::EC2::VPCEndpoint
    Condition: HasEndpoints
    Properties:
      VpcEndpointType: Interface
      VpcId: !Ref Vpc
      ServiceName: !Sub com.amazonaws.${AWS::Region}.ssm
      PrivateDnsEnabled: true
      SecurityGroupIds: [!Ref EndpointSecurityGroup]
      SubnetIds: [!Ref FirstSubnet, !Ref SecondSubnet, !If [HasThirdZone, !Ref ThirdSubnet, !Ref "AWS::NoValue"]]

  ToSsmMessages:
    Type: AWS::EC2::VPCEndpoint
    Condition: HasEndpoints
    Properties:
      VpcEndpointType: Interface
      VpcId: !Ref Vpc
      ServiceName: !Sub com.amazonaws.${AWS::Region}.ssmmessages
      PrivateDnsEnabled: true
      SecurityGroupIds: [!Ref EndpointSecurityGroup]
      SubnetIds: [!Ref FirstSubnet, !Ref SecondSubnet, !If [HasThirdZone, !Ref ThirdSubnet, !Ref "AWS::NoValue"]]

  ToEc2Messages:
    Type: AWS::EC2::VPCEndpoint
    Condition: HasEc2Messages
    Properties:
      VpcEndpointType: Interface
      VpcId: !Ref Vpc
      ServiceName: !Sub com.amazonaws.${AWS::Region}.ec2messages
      PrivateDnsEnabled: true
      SecurityGroupIds: [!Ref EndpointSecurityGroup]
      SubnetIds: [!Ref FirstSubnet, !Ref SecondSubnet, !If [HasThirdZone, !Ref ThirdSubnet, !Ref "AWS::NoValue"]]

  ToEc2:
    Type: AWS::EC2::VPCEndpoint
    Condition: HasEndpoints
    Properties:
      VpcEndpointType: Interface
      VpcId: !Ref Vpc
      ServiceName: !Sub com.amazonaws.${AWS::Region}.ec2
      PrivateDnsEnabled: true
      SecurityGroupIds: [!Ref EndpointSecurityGroup]
      SubnetIds: [!Ref FirstSubnet, !Ref SecondSubnet, !If [HasThirdZone, !Ref ThirdSubnet, !Ref "AWS::NoValue"]]

  ToAutoScaling:
    Type: AWS::EC2::VPCEndpoint
    Condition: HasEndpoints
    Properties:
      VpcEndpointType: Interface
      VpcId: !Ref Vpc
      ServiceName: !Sub com.amazonaws.${AWS::Region}.autoscaling
      PrivateDnsEnabled: true
      SecurityGroupIds: [!Ref EndpointSecurityGroup]
      SubnetIds: [!Ref FirstSubnet, !Ref SecondSubnet, !If [HasThirdZone, !Ref ThirdSubnet, !Ref "AWS::NoValue"]]

  ToLoadBalancing:
    Type: AWS::EC2::VPCEndpoint
    Condition: HasEndpoints
    Properties:
      VpcEndpointType: Interface
      VpcId: !Ref Vpc
      ServiceName: !Sub com.amazonaws.${AWS::Region}.elasticloadbalancing
      PrivateDnsEnabled: true
      SecurityGroupIds: [!Ref EndpointSecurityGroup]
      SubnetIds: [!Ref FirstSubnet, !Ref SecondSubnet, !If [HasThirdZone, !Ref ThirdSubnet, !Ref "AWS::NoValue"]]

  ToQueues:
    Type: AWS::EC2::VPCEndpoint
    Condition: HasEndpoints
    Properties:
      VpcEndpointType: Interface
      VpcId: !Ref Vpc
      ServiceName: !Sub com.amazonaws.${AWS::Region}.sqs
      PrivateDnsEnabled: true
      SecurityGroupIds: [!Ref EndpointSecurityGroup]
      SubnetIds: [!Ref FirstSubnet, !Ref SecondSubnet, !If [HasThirdZone, !Ref ThirdSubnet, !Ref "AWS::NoValue"]]

  ToTopics:
    Type: AWS::EC2::VPCEndpoint
    Condition: HasEndpoints
    Properties:
      VpcEndpointType: Interface
      VpcId: !Ref Vpc
      ServiceName: !Sub com.amazonaws.${AWS::Region}.sns
      PrivateDnsEnabled: true
      SecurityGroupIds: [!Ref EndpointSecurityGroup]
      SubnetIds: [!Ref FirstSubnet, !Ref SecondSubnet, !If [HasThirdZone, !Ref ThirdSubnet, !Ref "AWS::NoValue"]]

  ToFunctions:
    Type: AWS::EC2::VPCEndpoint
    Condition: HasEndpoints
    Properties:
      VpcEndpointType: Interface
      VpcId: !Ref Vpc
      ServiceName: !Sub com.amazonaws.${AWS::Region}.lambda
      PrivateDnsEnabled: true
      SecurityGroupIds: [!Ref EndpointSecurityGroup]
      SubnetIds: [!Ref FirstSubnet, !Ref SecondSubnet, !If [HasThirdZone, !Ref ThirdSubnet, !Ref "AWS::NoValue"]]

  ToMetrics:
    Type: AWS::EC2::VPCEndpoint
    Condition: HasEndpoints
    Properties:
      VpcEndpointType: Interface
      VpcId: !Ref Vpc
      ServiceName: !Sub com.amazonaws.${AWS::Region}.monitoring
      PrivateDnsEnabled: true
      SecurityGroupIds: [!Ref EndpointSecurityGroup]
      SubnetIds: [!Ref FirstSubnet, !Ref SecondSubnet, !If [HasThirdZone, !Ref ThirdSubnet, !Ref "AWS::NoValue"]]

  ToShifts:
    Type: AWS::EC2::VPCEndpoint
    Condition: HasShiftEndpoint
    Properties:
      VpcEndpointType: Interface
      VpcId: !Ref Vpc
      ServiceName: !Sub com.amazonaws.${AWS::Region}.arc-zonal-shift
      PrivateDnsEnabled: true
      SecurityGroupIds: [!Ref EndpointSecurityGroup]
      SubnetIds: [!Ref FirstSubnet, !Ref SecondSubnet, !If [HasThirdZone, !Ref ThirdSubnet, !Ref "AWS::NoValue"]]

  ToEcr:
    Type: AWS::EC2::VPCEndpoint
    Condition: HasEcrEndpoints
    Properties:
      VpcEndpointType: Interface
      VpcId: !Ref Vpc
      ServiceName: !Sub com.amazonaws.${AWS::Region}.ecr.api
      PrivateDnsEnabled: true
      SecurityGroupIds: [!Ref EndpointSecurityGroup]
      SubnetIds: [!Ref FirstSubnet, !Ref SecondSubnet, !If [HasThirdZone, !Ref ThirdSubnet, !Ref "AWS::NoValue"]]

  ToRegistry:
    Type: AWS::EC2::VPCEndpoint
    Condition: HasEcrEndpoints
    Properties:
      VpcEndpointType: Interface
      VpcId: !Ref Vpc
      ServiceName: !Sub com.amazonaws.${AWS::Region}.ecr.dkr
      PrivateDnsEnabled: true
      SecurityGroupIds: [!Ref EndpointSecurityGroup]
      SubnetIds: [!Ref FirstSubnet, !Ref SecondSubnet, !If [HasThirdZone, !Ref ThirdSubnet, !Ref "AWS::NoValue"]]

  ToSts:
    Type: AWS::EC2::VPCEndpoint
    Condition: HasStsEndpoint
    Properties:
      VpcEndpointType: Interface
      VpcId: !Ref Vpc
      ServiceName: !Sub com.amazonaws.${AWS::Region}.sts
      PrivateDnsEnabled: true
      SecurityGroupIds: [!Ref EndpointSecurityGroup]
      SubnetIds: [!Ref FirstSubnet, !Ref SecondSubnet, !If [HasThirdZone, !Ref ThirdSubnet, !Ref "AWS::NoValue"]]

Outputs:
  SubnetIds:
    Value: !Join
      - ","
      - [!Ref FirstSubnet, !Ref SecondSubnet, !If [HasThirdZone, !Ref ThirdSubnet, !Ref "AWS::NoValue"]]

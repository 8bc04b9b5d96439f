AWSTemplateFormatVersion: "2010-09-09"
Description: Lets AWS FIS interrupt the Spot worker of a trial of Regrow.
Parameters:
  Trial:
    Type: String
    AllowedPattern: "^trial-[0-9a-f]{8}$"
  PermissionsBoundary:
    Type: String
    Default: ""
  RolePath:
    Type: String
    Default: /
Conditions:
  HasBoundary: !Not [!Equals [!Ref PermissionsBoundary, ""]]
Resources:
  Role:
    Type: AWS::IAM::Role
    Properties:
      RoleName: !Sub regrow-${Trial}-interruption
      Path: !Ref RolePath
      PermissionsBoundary: !If [HasBoundary, !Ref PermissionsBoundary, !Ref AWS::NoValue]
      AssumeRolePolicyDocument:
        Version: "2012-10-17"
        Statement:
          - Effect: Allow
            Principal: {Service: fis.amazonaws.com}
            Action: sts:AssumeRole
            Condition: {StringEquals: {"aws:SourceAccount": !Ref "AWS::AccountId"}}
      Policies:
        - PolicyName: interrupt
          PolicyDocument:
            Version: "2012-10-17"
            Statement:
              - {Effect: Allow, Action: "ec2:DescribeInstances", Resource: "*"}
              - Effect: Allow
                Action: ec2:SendSpotInstanceInterruptions
                Resource: !Sub arn:${AWS::Partition}:ec2:${AWS::Region}:${AWS::AccountId}:instance/*
                Condition: {StringEquals: {"aws:ResourceTag/regrow:cluster": !Ref Trial}}
  Experiment:
    Type: AWS::FIS::ExperimentTemplate
    Properties:
      Description: Interrupts the Spot worker of a trial of Regrow
      RoleArn: !GetAtt Role.Arn
      StopConditions: [{Source: none}]
      Tags: {regrow-trial: !Ref Trial}
      Targets:
        worker:
          ResourceType: aws:ec2:spot-instance
          ResourceTags: {"regrow:cluster": !Ref Trial}
          Filters: [{Path: State.Name, Values: [running]}]
          SelectionMode: COUNT(1)
      Actions:
        interrupt:
          ActionId: aws:ec2:send-spot-instance-interruptions
          Parameters: {durationBeforeInterruption: PT2M}
          Targets: {SpotInstances: worker}
Outputs:
  Experiment:
    Value: !Ref Experiment

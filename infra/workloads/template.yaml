AWSTemplateFormatVersion: "2010-09-09"
Description: >-
  The bucket with the public key of a cluster's service account tokens. Delete the stack regrow-<ClusterName>-pod-roles
  first: whoever claims the name of this bucket can assume its roles.

Parameters:
  ClusterName:
    Type: String
  BucketName:
    Type: String

Resources:
  Bucket:
    Type: AWS::S3::Bucket
    DeletionPolicy: Delete
    UpdateReplacePolicy: Retain
    Properties:
      BucketName: !Ref BucketName
      PublicAccessBlockConfiguration:
        {BlockPublicAcls: true, BlockPublicPolicy: false, IgnorePublicAcls: true, RestrictPublicBuckets: false}
      Tags:
        - {Key: "regrow:cluster", Value: !Ref ClusterName}

  BucketPolicy:
    Type: AWS::S3::BucketPolicy
    Properties:
      Bucket: !Ref Bucket
      PolicyDocument:
        Version: "2012-10-17"
        Statement:
          - Effect: Allow
            Principal: "*"
            Action: s3:GetObject
            Resource: [!Sub "${Bucket.Arn}/.well-known/openid-configuration", !Sub "${Bucket.Arn}/keys.json"]
          # A user may attach a wider policy to the role of a machine.
          - Effect: Deny
            Principal: "*"
            Action: [s3:Put*, s3:Delete*]
            Resource: [!GetAtt Bucket.Arn, !Sub "${Bucket.Arn}/*"]
            Condition:
              ArnLike:
                aws:PrincipalArn:
                  - !Sub arn:${AWS::Partition}:iam::${AWS::AccountId}:role/*regrow-${ClusterName}-worker
                  - !Sub arn:${AWS::Partition}:iam::${AWS::AccountId}:role/*regrow-${ClusterName}-control-plane

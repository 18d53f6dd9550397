AWSTemplateFormatVersion: "2010-09-09"
Description: >-
  Forwards events about the state records of cdkd to the region in which cdkd is installed. Deploy this stack in the
  region of the state bucket if that is another one, because S3 sends events only to the event bus of the bucket's own
  region.

Parameters:
  StateBucket:
    Type: String
    Description: Name of the state bucket, which is the output StateBucket of the installation
  StatePrefix:
    Type: String
    Default: cdkd
    Description: Prefix of the keys of state records, as in the parameter StatePrefix of the installation
  HomeRegion:
    Type: String
    Description: Region in which cdkd is installed
    AllowedPattern: "[a-z]{2}(-[a-z]+)+-[0-9]+"
  RolesBoundary:
    Type: String
    Default: ""
    Description: ARN of the permissions boundary of the role; empty means none
  RolePath:
    Type: String
    Default: /
    AllowedPattern: "^/([!-~]+/)?$"
    Description: Path of the role, such as /platform/

Conditions:
  HasRolesBoundary: !Not [!Equals [!Ref RolesBoundary, ""]]
  HasRolePath: !Not [!Equals [!Ref RolePath, /]]

Resources:
  Forwarder:
    Type: AWS::IAM::Role
    Properties:
      Path: !If [HasRolePath, !Ref RolePath, !Ref AWS::NoValue]
      PermissionsBoundary: !If [HasRolesBoundary, !Ref RolesBoundary, !Ref AWS::NoValue]
      Description: Forwards events about the state records of cdkd to the region in which it is installed
      AssumeRolePolicyDocument:
        Version: "2012-10-17"
        Statement:
          - Effect: Allow
            Principal: {Service: events.amazonaws.com}
            Action: sts:AssumeRole
            Condition:
              StringEquals: {aws:SourceAccount: !Ref AWS::AccountId}
      Policies:
        - PolicyName: cdkd-events
          PolicyDocument:
            Version: "2012-10-17"
            Statement:
              - Sid: Bus
                Effect: Allow
                Action: events:PutEvents
                Resource: !Sub "arn:${AWS::Partition}:events:${HomeRegion}:${AWS::AccountId}:event-bus/default"

  Records:
    Type: AWS::Events::Rule
    Properties:
      Name: cdkd-index-forward
      Description: Forwards an event for every state record of cdkd that is written or deleted
      EventPattern:
        source: [aws.s3]
        detail-type: [Object Created, Object Deleted]
        detail:
          bucket:
            name: [!Ref StateBucket]
          object:
            key: [{wildcard: !Sub "${StatePrefix}/*/state.json"}]
      Targets:
        - Id: home
          Arn: !Sub "arn:${AWS::Partition}:events:${HomeRegion}:${AWS::AccountId}:event-bus/default"
          RoleArn: !GetAtt Forwarder.Arn

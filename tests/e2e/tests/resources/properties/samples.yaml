# Sample values for each property that `cdkd_core::direct_calls` knows.
#
# A type has:
#   base        the properties of all its resources; a property that is removed goes back to its value here
#   reads       the requests that show a resource; `<Name>` stands for an attribute or a property
#   generated   the attributes that are different for each resource
#   ignored     parts of the facts that are not compared: times, ids, and defaults that say the same as nothing
#   untried     why its properties cannot be tried in this way, and where the type is tested instead
#   properties  two values for each, alone or as `values` beside these fields:
#     with      other properties that it needs; null removes one of `base`
#     fixed     why it has only one value
#     unseen    why no read tells its values apart
#     stays     why it is not as before when it was removed
#
# `$own` stands for a name that only one resource has.

values:
  - &tags [[{Key: team, Value: red}, {Key: old, Value: one}], [{Key: team, Value: blue}, {Key: new, Value: two}]]
  - &names [$own-a, $own-b]
  - &words [first, second]
  - &send {Version: "2012-10-17", Statement: [{Effect: Allow, Action: "sqs:SendMessage", Resource: "*"}]}
  - &receive {Version: "2012-10-17", Statement: [{Effect: Allow, Action: "sqs:ReceiveMessage", Resource: "*"}]}
  - &trust
    Version: "2012-10-17"
    Statement: [{Effect: Allow, Action: "sts:AssumeRole", Principal: {Service: codebuild.amazonaws.com}}]
  - &open_to
    - &open_to_s3
      Version: "2012-10-17"
      Statement: [{Effect: Allow, Action: ["sqs:SendMessage"], Resource: "*", Principal: {Service: s3.amazonaws.com}}]
    - Version: "2012-10-17"
      Statement: [{Effect: Allow, Action: ["sqs:SendMessage"], Resource: "*", Principal: {Service: sns.amazonaws.com}}]
  - &publishers
    - &s3_publishes
      Version: "2012-10-17"
      Statement: [{Effect: Allow, Action: ["sns:Publish"], Resource: "*", Principal: {Service: s3.amazonaws.com}}]
    - Version: "2012-10-17"
      Statement: [{Effect: Allow, Action: ["sns:Publish"], Resource: "*", Principal: {Service: events.amazonaws.com}}]
  - &roles [{"Fn::GetAtt": [RoleA, Arn]}, {"Fn::GetAtt": [RoleB, Arn]}]
  - &keys [{"Fn::GetAtt": [KeyA, Arn]}, {"Fn::GetAtt": [KeyB, Arn]}]
  - &queue_a "arn:aws:sqs:us-east-1:123456789012:a"
  - &queue_b "arn:aws:sqs:us-east-1:123456789012:b"

# Each stack has these resources, so that others can refer to them.
parents:
  AclA: &acl {Type: "AWS::EC2::NetworkAcl", Properties: {VpcId: {Ref: VpcA}}}
  AclB: *acl
  Bus: {Type: "AWS::Events::EventBus", Properties: {Name: {"Fn::Sub": "bus-${AWS::StackName}"}}}
  Dead: {Type: "AWS::SQS::Queue"}
  GroupA: {Type: "AWS::IAM::Group"}
  GroupB: {Type: "AWS::IAM::Group"}
  KeyA: {Type: "AWS::KMS::Key"}
  KeyB: {Type: "AWS::KMS::Key"}
  PolicyA: &policy {Type: "AWS::IAM::ManagedPolicy", Properties: {PolicyDocument: *send}}
  PolicyB: *policy
  QueueA: {Type: "AWS::SQS::Queue"}
  QueueB: {Type: "AWS::SQS::Queue"}
  RoleA: &role {Type: "AWS::IAM::Role", Properties: {AssumeRolePolicyDocument: *trust}}
  RoleB: *role
  TopicA: {Type: "AWS::SNS::Topic"}
  TopicB: {Type: "AWS::SNS::Topic"}
  TopicC: {Type: "AWS::SNS::Topic"}
  UserA: {Type: "AWS::IAM::User"}
  UserB: {Type: "AWS::IAM::User"}
  VpcA: &vpc {Type: "AWS::EC2::VPC", Properties: {CidrBlock: 10.0.0.0/16}}
  VpcB: *vpc

types:
  AWS::CodeBuild::Project:
    base:
      Artifacts: {Type: NO_ARTIFACTS}
      Environment: {Type: LINUX_CONTAINER, Image: plain, ComputeType: BUILD_GENERAL1_SMALL}
      ServiceRole: {"Fn::GetAtt": [RoleA, Arn]}
      Source: {Type: GITHUB, Location: "https://example.com/plain.git"}
    reads: [[codebuild, BatchGetProjects, {names: [<Id>]}]]
    generated: [Id]
    ignored:
      - /created=
      - /lastModified=
      - /autoRetryLimit=0
      - /badgeEnabled=false
      - /cache/type=NO_CACHE
      - /cloudWatchLogs/status=ENABLED
      - /concurrentBuildLimit=-1
      - /projectVisibility=PRIVATE
      - /queuedTimeoutInMinutes=480
      - /s3Logs/status=DISABLED
      - alias/aws/
    properties:
      Artifacts: [{Type: S3, Location: first, Path: below}, {Type: S3, Location: second}]
      AutoRetryLimit: [1, 2]
      BadgeEnabled: [false, true]
      BuildBatchConfig: [{TimeoutInMins: 10, CombineArtifacts: true}, {TimeoutInMins: 20}]
      Cache: [{Type: S3, Location: bucket/cache}, {Type: LOCAL, Modes: [LOCAL_SOURCE_CACHE]}]
      ConcurrentBuildLimit: [1, 2]
      Description: *words
      EncryptionKey: *keys
      Environment:
        - {Type: LINUX_CONTAINER, Image: first, ComputeType: BUILD_GENERAL1_SMALL, PrivilegedMode: true}
        - {Type: ARM_CONTAINER, Image: second, ComputeType: BUILD_GENERAL1_LARGE}
      FileSystemLocations:
        - [{Identifier: first, Location: "fs:/", MountPoint: /first, Type: EFS}]
        - [{Identifier: second, Location: "fs:/", MountPoint: /second, Type: EFS}]
      LogsConfig: [{CloudWatchLogs: {Status: DISABLED}}, {S3Logs: {Status: ENABLED, Location: bucket/logs}}]
      Name: *names
      QueuedTimeoutInMinutes: [10, 20]
      ResourceAccessRole: *roles
      SecondaryArtifacts:
        - [{ArtifactIdentifier: first, Type: S3, Location: bucket}]
        - [{ArtifactIdentifier: second, Type: S3, Location: bucket}]
      SecondarySourceVersions:
        with: {SecondarySources: [{SourceIdentifier: more, Type: S3, Location: bucket/more.zip}]}
        values: [[{SourceIdentifier: more, SourceVersion: first}], [{SourceIdentifier: more, SourceVersion: second}]]
      SecondarySources:
        - [{SourceIdentifier: first, Type: S3, Location: bucket/first.zip}]
        - [{SourceIdentifier: second, Type: S3, Location: bucket/second.zip}]
      ServiceRole: *roles
      Source: [{Type: NO_SOURCE, BuildSpec: "version: 0.2"}, {Type: S3, Location: bucket/source.zip}]
      SourceVersion: *words
      Tags: *tags
      TimeoutInMinutes: [10, 20]
      Triggers:
        - Webhook: true
          BuildType: BUILD_BATCH
          FilterGroups: [[{Type: EVENT, Pattern: PUSH}]]
          PullRequestBuildPolicy: {RequiresCommentApproval: DISABLED}
        - {Webhook: true}
      Visibility: [PRIVATE, PUBLIC_READ]
      VpcConfig:
        - {VpcId: {Ref: VpcA}, Subnets: [subnet-1], SecurityGroupIds: [sg-1]}
        - {VpcId: {Ref: VpcB}, Subnets: [subnet-2], SecurityGroupIds: [sg-2]}

  AWS::EC2::EIP:
    reads: [[ec2, DescribeAddresses, {AllocationId.1: <AllocationId>}]]
    generated: [AllocationId, PublicIp]
    properties:
      Domain: {values: [vpc], fixed: All addresses are for VPCs.}
      Tags: *tags

  AWS::EC2::InternetGateway:
    reads: [[ec2, DescribeInternetGateways, {InternetGatewayId.1: <InternetGatewayId>}]]
    generated: [InternetGatewayId]
    properties:
      Tags: *tags

  # The entries share their ACL, so a fault of one is told for all.
  AWS::EC2::NetworkAclEntry:
    base: {NetworkAclId: {Ref: AclA}, RuleNumber: 1, Protocol: -1, RuleAction: allow, CidrBlock: 10.0.0.0/8}
    reads: [[ec2, DescribeNetworkAcls, {NetworkAclId.1: <NetworkAclId>}]]
    properties:
      CidrBlock: {with: {RuleNumber: 10}, values: [10.1.0.0/16, 10.2.0.0/16]}
      Egress: {with: {RuleNumber: 11, Egress: false}, values: [false, true]}
      Icmp:
        with: {RuleNumber: 12, Protocol: 1, Icmp: {Code: -1, Type: -1}}
        values: [{Code: 0, Type: 8}, {Code: 1, Type: 3}]
      Ipv6CidrBlock:
        with: {RuleNumber: 13, CidrBlock: null, Ipv6CidrBlock: "::/0"}
        values: ["2001:db8:1::/48", "2001:db8:2::/48"]
      NetworkAclId: {with: {RuleNumber: 14}, values: [{Ref: AclA}, {Ref: AclB}]}
      PortRange:
        with: {RuleNumber: 15, Protocol: 6, PortRange: {From: 1, To: 2}}
        values: [{From: 80, To: 81}, {From: 443, To: 444}]
      Protocol: {with: {RuleNumber: 16}, values: [47, 50]}
      RuleAction: {with: {RuleNumber: 17}, values: [allow, deny]}
      RuleNumber: [2, 3]

  AWS::EC2::RouteTable:
    base: {VpcId: {Ref: VpcA}}
    reads: [[ec2, DescribeRouteTables, {RouteTableId.1: <RouteTableId>}]]
    generated: [RouteTableId]
    properties:
      Tags: *tags
      VpcId: [{Ref: VpcA}, {Ref: VpcB}]

  AWS::EC2::SecurityGroup:
    base: {GroupDescription: plain, VpcId: {Ref: VpcA}}
    reads: [[ec2, DescribeSecurityGroups, {GroupId.1: <GroupId>}]]
    generated: [GroupId, GroupName]
    properties:
      GroupDescription: *words
      GroupName: *names
      SecurityGroupEgress:
        values: &rules
          - - {IpProtocol: tcp, FromPort: 80, ToPort: 80, CidrIp: 10.1.0.0/16, Description: first}
            - {IpProtocol: udp, FromPort: 53, ToPort: 53, CidrIp: 10.2.0.0/16}
          - - {IpProtocol: tcp, FromPort: 80, ToPort: 80, CidrIp: 10.1.0.0/16}
            - {IpProtocol: tcp, FromPort: 443, ToPort: 443, CidrIpv6: "::/0", Description: second}
        stays: only a new group gets the default rule, as the reference of CloudFormation says; `outbound_rules.rs` tests the removal
      SecurityGroupIngress: *rules
      Tags: *tags
      VpcId: [{Ref: VpcA}, {Ref: VpcB}]

  AWS::EC2::VPC:
    base: {CidrBlock: 10.0.0.0/16}
    reads:
      - [ec2, DescribeVpcs, {VpcId.1: <VpcId>}]
      - [ec2, DescribeVpcAttribute, {VpcId: <VpcId>, Attribute: enableDnsHostnames}]
      - [ec2, DescribeVpcAttribute, {VpcId: <VpcId>, Attribute: enableDnsSupport}]
    generated: [VpcId]
    ignored: [/associationId=, /defaultNetworkAclId=, /defaultSecurityGroupId=, /mainRouteTableId=]
    properties:
      CidrBlock: [10.1.0.0/16, 10.2.0.0/16]
      EnableDnsHostnames: [false, true]
      EnableDnsSupport: [true, false]
      InstanceTenancy: [default, dedicated]
      Tags: *tags

  AWS::Events::Rule:
    base: {EventPattern: {source: [plain]}, EventBusName: default}
    reads:
      - [events, DescribeRule, {Name: <RuleName>, EventBusName: <EventBusName>}]
      - [events, ListTargetsByRule, {Rule: <RuleName>, EventBusName: <EventBusName>}]
      - [events, ListTagsForResource, {ResourceARN: <Arn>}]
    generated: [RuleName]
    properties:
      Description: *words
      EventBusName: [default, {Ref: Bus}]
      EventPattern:
        with: {EventPattern: null, ScheduleExpression: rate(9 days)}
        values: [{source: [first]}, {source: [second]}]
      Name: *names
      RoleArn: *roles
      ScheduleExpression: [rate(8 days), rate(9 days)]
      State: [ENABLED, DISABLED]
      Tags: *tags
      Targets:
        - [{Id: kept, Arn: *queue_a, InputPath: $.detail}, {Id: old, Arn: *queue_a}]
        - [{Id: kept, Arn: *queue_b}, {Id: new, Arn: *queue_b}]

  AWS::IAM::GroupPolicy:
    base: {GroupName: {Ref: GroupA}, PolicyName: $own, PolicyDocument: *send}
    reads: [[iam, GetGroupPolicy, {GroupName: <GroupName>, PolicyName: <PolicyName>}]]
    properties:
      GroupName: [{Ref: GroupA}, {Ref: GroupB}]
      PolicyDocument: [*send, *receive]
      PolicyName: *names

  AWS::IAM::RolePolicy:
    base: {RoleName: {Ref: RoleA}, PolicyName: $own, PolicyDocument: *send}
    reads: [[iam, GetRolePolicy, {RoleName: <RoleName>, PolicyName: <PolicyName>}]]
    properties:
      PolicyDocument: [*send, *receive]
      PolicyName: *names
      RoleName: [{Ref: RoleA}, {Ref: RoleB}]

  AWS::IAM::UserPolicy:
    base: {UserName: {Ref: UserA}, PolicyName: $own, PolicyDocument: *send}
    reads: [[iam, GetUserPolicy, {UserName: <UserName>, PolicyName: <PolicyName>}]]
    properties:
      PolicyDocument: [*send, *receive]
      PolicyName: *names
      UserName: [{Ref: UserA}, {Ref: UserB}]

  AWS::IAM::InstanceProfile:
    base: {Roles: []}
    reads: [[iam, GetInstanceProfile, {InstanceProfileName: <InstanceProfileName>}]]
    generated: [InstanceProfileName]
    ignored: [/CreateDate=, /InstanceProfileId=, /RoleId=]
    properties:
      InstanceProfileName: *names
      Path: [/first/, /second/]
      Roles: [[{Ref: RoleA}], [{Ref: RoleB}]]

  AWS::IAM::Role:
    base: {AssumeRolePolicyDocument: *trust}
    reads:
      - [iam, GetRole, {RoleName: <RoleName>}]
      - [iam, GetRolePolicy, {RoleName: <RoleName>, PolicyName: kept}]
      - [iam, ListAttachedRolePolicies, {RoleName: <RoleName>}]
      - [iam, ListRolePolicies, {RoleName: <RoleName>}]
    generated: [RoleId, RoleName]
    ignored: [/CreateDate=, /AttachedPolicies/member/PolicyName=]
    properties:
      AssumeRolePolicyDocument:
        - *trust
        - Version: "2012-10-17"
          Statement: [{Effect: Allow, Action: "sts:AssumeRole", Principal: {Service: ec2.amazonaws.com}}]
      Description: *words
      ManagedPolicyArns: [[{Ref: PolicyA}], [{Ref: PolicyB}]]
      MaxSessionDuration: [7200, 43200]
      Path: [/first/, /second/]
      PermissionsBoundary: [{Ref: PolicyA}, {Ref: PolicyB}]
      Policies:
        - [{PolicyName: kept, PolicyDocument: *send}, {PolicyName: old, PolicyDocument: *send}]
        - [{PolicyName: kept, PolicyDocument: *receive}, {PolicyName: new, PolicyDocument: *send}]
      RoleName: *names
      Tags: *tags

  AWS::KMS::Alias:
    base: {AliasName: alias/$own, TargetKeyId: {Ref: KeyA}}
    reads: [[kms, DescribeKey, {KeyId: <AliasName>}]]
    ignored: [/CreationDate=, /CurrentKeyMaterialId=]
    properties:
      AliasName: {values: [alias/$own-a, alias/$own-b], unseen: The name is only in the request.}
      TargetKeyId: *keys

  AWS::KMS::Key:
    reads:
      - [kms, DescribeKey, {KeyId: <KeyId>}]
      - [kms, GetKeyPolicy, {KeyId: <KeyId>, PolicyName: default}]
      - [kms, GetKeyRotationStatus, {KeyId: <KeyId>}]
      - [kms, ListResourceTags, {KeyId: <KeyId>}]
    generated: [KeyId]
    ignored: [/CreationDate=, /CurrentKeyMaterialId=]
    properties:
      BypassPolicyLockoutSafetyCheck: {values: [false, true], unseen: It applies to a request.}
      Description: *words
      EnableKeyRotation: [false, true]
      Enabled: [true, false]
      KeyPolicy:
        - Version: "2012-10-17"
          Statement: [{Sid: first, Effect: Allow, Action: "kms:*", Resource: "*", Principal: {AWS: "*"}}]
        - Version: "2012-10-17"
          Statement: [{Sid: second, Effect: Allow, Action: "kms:*", Resource: "*", Principal: {AWS: "*"}}]
      KeySpec: {values: [SYMMETRIC_DEFAULT], fixed: &immutable AWS refuses a change.}
      KeyUsage: {values: [ENCRYPT_DECRYPT], fixed: *immutable}
      MultiRegion: {values: [true], fixed: *immutable}
      Origin: {values: [AWS_KMS], fixed: *immutable}
      PendingWindowInDays: {values: [7, 8], unseen: It applies to the delete.}
      RotationPeriodInDays:
        with: {EnableKeyRotation: true}
        values: [90, 180]
      Tags: *tags

  AWS::ApiGateway::Deployment:
    untried: Direct calls only create and delete it. routes.rs compares each property with a create through Cloud Control.

  AWS::ApiGateway::Method:
    untried: Direct calls only create and delete it. routes.rs compares each property with a create through Cloud Control.

  AWS::ApiGateway::Resource:
    untried: Direct calls only create and delete it. routes.rs compares each property with a create through Cloud Control.

  AWS::ApiGatewayV2::Integration:
    untried: Direct calls only create and delete it. routes.rs compares each property with a create through Cloud Control.

  AWS::ApiGatewayV2::Route:
    untried: Direct calls only create and delete it. routes.rs compares each property with a create through Cloud Control.

  AWS::Lambda::Permission:
    untried: Direct calls only create and delete it. routes.rs compares each property with a create through Cloud Control.

  AWS::Lambda::Function:
    untried: routes.rs compares each property with a create through Cloud Control, and code_updates.rs has the updates.

  AWS::Lambda::Version:
    untried: Each change needs a new version, which Lambda makes only of a changed function. See code_updates.rs.

  AWS::Logs::LogGroup:
    reads:
      - [logs, DescribeLogGroups, {logGroupNamePrefix: <LogGroupName>}]
      - [logs, ListTagsLogGroup, {logGroupName: <LogGroupName>}]
    generated: [LogGroupName]
    ignored: [/creationTime=]
    properties:
      KmsKeyId: *keys
      LogGroupClass: {values: [INFREQUENT_ACCESS], fixed: *immutable}
      LogGroupName: *names
      RetentionInDays: [7, 14]
      Tags: *tags

  AWS::S3::Bucket:
    reads:
      - [s3, encryption, <BucketName>]
      - [s3, ownershipControls, <BucketName>]
      - [s3, publicAccessBlock, <BucketName>]
      - [s3, tagging, <BucketName>]
      - [s3, versioning, <BucketName>]
      - [s3, versions, <BucketName>]
    generated: [BucketName]
    properties:
      BucketEncryption:
        - ServerSideEncryptionConfiguration:
            - {BucketKeyEnabled: true, ServerSideEncryptionByDefault: {SSEAlgorithm: "aws:kms", KMSMasterKeyID: {Ref: KeyA}}}
        - ServerSideEncryptionConfiguration:
            - {BucketKeyEnabled: false, ServerSideEncryptionByDefault: {SSEAlgorithm: "aws:kms"}}
      BucketName: *names
      OwnershipControls:
        stays: Cloud Control does not bring back the setting of a new bucket.
        values: [{Rules: [{ObjectOwnership: ObjectWriter}]}, {Rules: [{ObjectOwnership: BucketOwnerPreferred}]}]
      PublicAccessBlockConfiguration:
        - {BlockPublicAcls: true, BlockPublicPolicy: false, IgnorePublicAcls: true, RestrictPublicBuckets: false}
        - {BlockPublicAcls: false, BlockPublicPolicy: true, IgnorePublicAcls: false, RestrictPublicBuckets: true}
      Tags: *tags
      VersioningConfiguration:
        values: [{Status: Enabled}, {Status: Suspended}]
        stays: Versioning can only be suspended.

  AWS::SNS::Subscription:
    base: {TopicArn: {Ref: TopicA}, Protocol: sqs, Endpoint: "arn:aws:sqs:us-east-1:123456789012:$own"}
    reads: [[sns, GetSubscriptionAttributes, {SubscriptionArn: <Arn>}]]
    generated: [Arn]
    ignored: [/FilterPolicyScope=MessageAttributes]
    properties:
      DeliveryPolicy: [{healthyRetryPolicy: {numRetries: 1}}, {healthyRetryPolicy: {numRetries: 2}}]
      Endpoint: ["arn:aws:sqs:us-east-1:123456789012:$own-a", "arn:aws:sqs:us-east-1:123456789012:$own-b"]
      FilterPolicy: [{kind: [first]}, {kind: [second]}]
      FilterPolicyScope: {with: {FilterPolicy: {kind: [plain]}}, values: [MessageAttributes, MessageBody]}
      Protocol: {values: [sqs], fixed: A queue has only this protocol.}
      RawMessageDelivery: [false, true]
      RedrivePolicy: [{deadLetterTargetArn: *queue_a}, {deadLetterTargetArn: *queue_b}]
      ReplayPolicy:
        - {PointType: Timestamp, StartingPoint: "2026-01-01T00:00:00Z"}
        - {PointType: Timestamp, StartingPoint: "2026-02-01T00:00:00Z"}
      SubscriptionRoleArn: *roles
      TopicArn: [{Ref: TopicA}, {Ref: TopicB}]

  AWS::SNS::Topic:
    reads:
      - [sns, GetTopicAttributes, {TopicArn: <TopicArn>}]
      - [sns, ListTagsForResource, {ResourceArn: <TopicArn>}]
    generated: [TopicArn]
    ignored: [/ContentBasedDeduplication=false, /FifoThroughputScope=Topic]
    properties:
      ArchivePolicy: {with: {FifoTopic: true}, values: [{MessageRetentionPeriod: 1}, {MessageRetentionPeriod: 2}]}
      ContentBasedDeduplication: {with: {FifoTopic: true}, values: [false, true]}
      DisplayName: *words
      FifoThroughputScope: {with: {FifoTopic: true}, values: [Topic, MessageGroup]}
      FifoTopic: [false, true]
      KmsMasterKeyId: *keys
      SignatureVersion: ["1", "2"]
      Tags: *tags
      TopicName: *names
      TracingConfig: [PassThrough, Active]

  AWS::SNS::TopicInlinePolicy:
    base: {TopicArn: {Ref: TopicA}, PolicyDocument: *s3_publishes}
    reads: [[sns, GetTopicAttributes, {TopicArn: <TopicArn>}]]
    ignored: [/Subscriptions]
    properties:
      PolicyDocument: {with: {TopicArn: {Ref: TopicC}}, values: *publishers}
      TopicArn: [{Ref: TopicA}, {Ref: TopicB}]

  AWS::SQS::QueueInlinePolicy:
    base: {Queue: {Ref: QueueA}, PolicyDocument: *open_to_s3}
    reads: [[sqs, GetQueueAttributes, {QueueUrl: <Queue>, AttributeNames: [Policy]}]]
    properties:
      PolicyDocument: {with: {Queue: {Ref: Dead}}, values: *open_to}
      Queue: {values: [{Ref: QueueA}, {Ref: QueueB}], unseen: The queue is only in the request.}

  AWS::SQS::Queue:
    reads:
      - [sqs, GetQueueAttributes, {QueueUrl: <QueueUrl>, AttributeNames: [All]}]
      - [sqs, ListQueueTags, {QueueUrl: <QueueUrl>}]
    generated: [Arn]
    ignored: [Timestamp=, /ContentBasedDeduplication=false, /deadLetterTargetArn=]
    properties:
      ContentBasedDeduplication: {with: {FifoQueue: true}, values: [false, true]}
      DeduplicationScope:
        with: {FifoQueue: true}
        values: [queue, messageGroup]
        stays: AWS keeps it, and a reset could lower the throughput of the queue.
      DelaySeconds: [1, 2]
      FifoQueue: [false, true]
      FifoThroughputLimit:
        with: {FifoQueue: true, DeduplicationScope: messageGroup}
        values: [perQueue, perMessageGroupId]
        stays: AWS keeps it, and a reset could lower the throughput of the queue.
      KmsDataKeyReusePeriodSeconds: {with: {KmsMasterKeyId: {Ref: KeyA}}, values: [60, 120]}
      KmsMasterKeyId: *keys
      MaximumMessageSize: [1024, 2048]
      MessageRetentionPeriod: [60, 120]
      QueueName: *names
      ReceiveMessageWaitTimeSeconds: [1, 2]
      RedriveAllowPolicy: [{redrivePermission: allowAll}, {redrivePermission: denyAll}]
      RedrivePolicy:
        - {deadLetterTargetArn: {"Fn::GetAtt": [Dead, Arn]}, maxReceiveCount: 1}
        - {deadLetterTargetArn: {"Fn::GetAtt": [Dead, Arn]}, maxReceiveCount: 2}
      SqsManagedSseEnabled: [true, false]
      Tags: *tags
      VisibilityTimeout: [10, 20]

// A shop: customers order with an API, and a website shows where their order is. Many of its resources are CDK's own
// custom resources, whose functions CDK brings along.
//
//   POST /orders (REST API) -> Orders (queue) -> Pack (in a VPC) -> OrderPacked (event) -> Delivery (state machine)
//
// `ShopWebsite` refers to the APIs of `ShopOrders`. With the context key `changed`, the prices are in another currency.

const path = require("path");
const cdk = require("aws-cdk-lib");
const { CfnOutput, Duration, RemovalPolicy } = cdk;
const apigateway = require("aws-cdk-lib/aws-apigateway");
const apigatewayv2 = require("aws-cdk-lib/aws-apigatewayv2");
const { HttpLambdaIntegration } = require("aws-cdk-lib/aws-apigatewayv2-integrations");
const { SnsAction } = require("aws-cdk-lib/aws-cloudwatch-actions");
const cognito = require("aws-cdk-lib/aws-cognito");
const dynamodb = require("aws-cdk-lib/aws-dynamodb");
const ec2 = require("aws-cdk-lib/aws-ec2");
const events = require("aws-cdk-lib/aws-events");
const targets = require("aws-cdk-lib/aws-events-targets");
const lambda = require("aws-cdk-lib/aws-lambda");
const { SqsDestination } = require("aws-cdk-lib/aws-lambda-destinations");
const { SqsEventSource } = require("aws-cdk-lib/aws-lambda-event-sources");
const logs = require("aws-cdk-lib/aws-logs");
const s3 = require("aws-cdk-lib/aws-s3");
const { BucketDeployment, Source } = require("aws-cdk-lib/aws-s3-deployment");
const { LambdaDestination } = require("aws-cdk-lib/aws-s3-notifications");
const sns = require("aws-cdk-lib/aws-sns");
const { EmailSubscription } = require("aws-cdk-lib/aws-sns-subscriptions");
const sqs = require("aws-cdk-lib/aws-sqs");
const sfn = require("aws-cdk-lib/aws-stepfunctions");
const tasks = require("aws-cdk-lib/aws-stepfunctions-tasks");

class Orders extends cdk.Stack {
  constructor(scope, id) {
    super(scope, id);
    const table = new dynamodb.Table(this, "Table", {
      partitionKey: { name: "id", type: dynamodb.AttributeType.STRING },
      billingMode: dynamodb.BillingMode.PAY_PER_REQUEST,
      removalPolicy: RemovalPolicy.DESTROY,
    });
    const failed = new sqs.Queue(this, "Failed", { retentionPeriod: Duration.days(14) });
    const orders = new sqs.Queue(this, "Orders", {
      visibilityTimeout: Duration.minutes(1),
      deadLetterQueue: { queue: failed, maxReceiveCount: 3 },
    });
    const staff = new sns.Topic(this, "Staff", { displayName: "Shop" });
    staff.addSubscription(new EmailSubscription("staff@example.com"));

    const code = lambda.Code.fromAsset(path.join(__dirname, "functions"));
    const addFunction = (name, props) => {
      const added = new lambda.Function(this, name, {
        runtime: lambda.Runtime.NODEJS_22_X,
        handler: `orders.${name.toLowerCase()}`,
        code,
        timeout: Duration.seconds(10),
        ...props,
        environment: { TABLE: table.tableName, ...props?.environment },
      });
      table.grantReadWriteData(added);
      return added;
    };

    const currency = this.node.tryGetContext("changed") ? "EUR" : "USD";
    const order = addFunction("Order", { environment: { QUEUE: orders.queueUrl, CURRENCY: currency } });
    orders.grantSendMessages(order);
    const users = new cognito.UserPool(this, "Users", {
      selfSignUpEnabled: true,
      signInAliases: { email: true },
      removalPolicy: RemovalPolicy.DESTROY,
    });
    const client = users.addClient("Website", { authFlows: { userPassword: true } });
    // The role for logs is a setting of the whole region, which `cdkdctl verify` must not change.
    const api = new apigateway.RestApi(this, "Api", { cloudWatchRole: false, deployOptions: { stageName: "v1" } });
    const authorizer = new apigateway.CognitoUserPoolsAuthorizer(this, "Customers", { cognitoUserPools: [users] });
    const resource = api.root.addResource("orders", {
      defaultCorsPreflightOptions: { allowOrigins: apigateway.Cors.ALL_ORIGINS },
    });
    resource.addMethod("POST", new apigateway.LambdaIntegration(order), { authorizer });
    resource.addMethod("GET", new apigateway.LambdaIntegration(addFunction("List")), { authorizer });

    const tracking = new apigatewayv2.HttpApi(this, "Tracking", {
      corsPreflight: { allowOrigins: ["*"], allowMethods: [apigatewayv2.CorsHttpMethod.GET] },
    });
    tracking.addRoutes({
      path: "/orders/{id}",
      methods: [apigatewayv2.HttpMethod.GET],
      integration: new HttpLambdaIntegration("Track", addFunction("Track")),
    });

    // The function that packs orders reaches the table and the event bus without an internet connection.
    const vpc = new ec2.Vpc(this, "Warehouse", {
      maxAzs: 2,
      natGateways: 0,
      subnetConfiguration: [{ name: "Inside", subnetType: ec2.SubnetType.PRIVATE_ISOLATED, cidrMask: 24 }],
      restrictDefaultSecurityGroup: true,
      gatewayEndpoints: { Table: { service: ec2.GatewayVpcEndpointAwsService.DYNAMODB } },
    });
    const endpoint = vpc.addInterfaceEndpoint("Events", {
      service: ec2.InterfaceVpcEndpointAwsService.EVENTBRIDGE,
      open: false,
    });
    const packers = new ec2.SecurityGroup(this, "Packers", { vpc, description: "Functions that pack orders" });
    endpoint.connections.allowDefaultPortFrom(packers);
    const pack = addFunction("Pack", {
      vpc,
      vpcSubnets: { subnetType: ec2.SubnetType.PRIVATE_ISOLATED },
      securityGroups: [packers],
      logRetention: logs.RetentionDays.ONE_WEEK,
    });
    pack.addEventSource(new SqsEventSource(orders, { batchSize: 5, reportBatchItemFailures: true }));
    events.EventBus.grantAllPutEvents(pack);

    const orderId = sfn.JsonPath.stringAt("$.detail.id");
    const delivered = new tasks.DynamoUpdateItem(this, "MarkAsSent", {
      table,
      key: { id: tasks.DynamoAttributeValue.fromString(orderId) },
      updateExpression: "SET progress = :sent",
      expressionAttributeValues: { ":sent": tasks.DynamoAttributeValue.fromString("sent") },
      resultPath: sfn.JsonPath.DISCARD,
    });
    const tell = new tasks.SnsPublish(this, "TellStaff", {
      topic: staff,
      message: sfn.TaskInput.fromText(sfn.JsonPath.format("Order {} is on its way.", orderId)),
    });
    const delivery = new sfn.StateMachine(this, "Delivery", {
      definitionBody: sfn.DefinitionBody.fromChainable(delivered.next(tell)),
      timeout: Duration.minutes(5),
    });
    new events.Rule(this, "Packed", {
      eventPattern: { source: ["shop"], detailType: ["OrderPacked"] },
      targets: [new targets.SfnStateMachine(delivery)],
    });

    const report = addFunction("Report", { onFailure: new SqsDestination(failed), retryAttempts: 1 });
    new events.Rule(this, "EveryEvening", {
      schedule: events.Schedule.cron({ hour: "20", minute: "0" }),
      targets: [new targets.LambdaFunction(report)],
    });

    const alarms = {
      OrdersFail: failed.metricApproximateNumberOfMessagesVisible(),
      PackingFails: pack.metricErrors({ period: Duration.minutes(1) }),
    };
    for (const [name, metric] of Object.entries(alarms)) {
      metric.createAlarm(this, name, { threshold: 1, evaluationPeriods: 1 }).addAlarmAction(new SnsAction(staff));
    }

    this.addresses = { orders: api.url, tracking: tracking.apiEndpoint, client: client.userPoolClientId };
    new CfnOutput(this, "TableName", { value: table.tableName });
    new CfnOutput(this, "OrderFunction", { value: order.functionName });
    new CfnOutput(this, "TrackingUrl", { value: tracking.apiEndpoint });
  }
}

class Website extends cdk.Stack {
  constructor(scope, id, addresses) {
    super(scope, id);
    const disposable = { removalPolicy: RemovalPolicy.DESTROY, autoDeleteObjects: true };
    const pages = new s3.Bucket(this, "Pages", {
      ...disposable,
      websiteIndexDocument: "index.html",
      publicReadAccess: true,
      blockPublicAccess: s3.BlockPublicAccess.BLOCK_ACLS_ONLY,
    });
    new BucketDeployment(this, "Deployment", {
      destinationBucket: pages,
      sources: [Source.asset(path.join(__dirname, "website")), Source.jsonData("addresses.json", addresses)],
    });

    const photos = new s3.Bucket(this, "Photos", disposable);
    const check = new lambda.Function(this, "CheckPhoto", {
      runtime: lambda.Runtime.PYTHON_3_13,
      handler: "photos.check",
      code: lambda.Code.fromAsset(path.join(__dirname, "functions")),
    });
    photos.grantReadWrite(check);
    photos.addEventNotification(s3.EventType.OBJECT_CREATED, new LambdaDestination(check), { suffix: ".jpg" });

    new CfnOutput(this, "Address", { value: pages.bucketWebsiteUrl });
    new CfnOutput(this, "PagesBucket", { value: pages.bucketName });
    new CfnOutput(this, "PhotosBucket", { value: photos.bucketName });
  }
}

const app = new cdk.App();
const orders = new Orders(app, "ShopOrders");
new Website(app, "ShopWebsite", orders.addresses);

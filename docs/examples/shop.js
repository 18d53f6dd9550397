// The example app of the guides. Its cdk.json is { "app": "node shop.js", "appName": "shop" }.
const cdk = require("aws-cdk-lib");
const { aws_dynamodb: dynamodb, aws_lambda: lambda, aws_sqs: sqs } = cdk;

const app = new cdk.App({ context: { "@aws-cdk/core:defaultCrossStackReferences": "strong" } });
const pr = app.node.tryGetContext("pr");

for (const name of pr ? [`Pr${pr}`] : ["Dev", "Prod"]) {
  const stage = new cdk.Stage(app, name);

  const data = new cdk.Stack(stage, "Data");
  const orders = new dynamodb.Table(data, "Orders", {
    partitionKey: { name: "id", type: dynamodb.AttributeType.STRING },
    removalPolicy: name === "Prod" ? cdk.RemovalPolicy.RETAIN : cdk.RemovalPolicy.DESTROY,
  });

  const api = new cdk.Stack(stage, "Api");
  const jobs = new sqs.Queue(api, "Jobs", { visibilityTimeout: cdk.Duration.seconds(30) });
  const handler = new lambda.Function(api, "Handler", {
    runtime: lambda.Runtime.NODEJS_26_X,
    handler: "index.handler",
    code: lambda.Code.fromInline("exports.handler = async () => 'v1';"),
    environment: { TABLE: orders.tableName, QUEUE: jobs.queueUrl },
  });
  orders.grantReadWriteData(handler);
  jobs.grantSendMessages(handler);
}

// A function that greets and counts its visitors. The context values `greeting` and `queue` change the app.

const { App, RemovalPolicy, Stack, aws_dynamodb: dynamodb, aws_lambda: lambda, aws_sqs: sqs } = require("aws-cdk-lib");

const HANDLER = `
const { DynamoDB } = require("@aws-sdk/client-dynamodb");

exports.handler = async () => {
  const updated = await new DynamoDB().updateItem({
    TableName: process.env.TABLE,
    Key: { id: { S: "all" } },
    UpdateExpression: "ADD visits :one",
    ExpressionAttributeValues: { ":one": { N: "1" } },
    ReturnValues: "ALL_NEW",
  });
  return process.env.GREETING + ", visitor " + updated.Attributes.visits.N;
};
`;

const app = new App();
const stack = new Stack(app, "Hello", { env: { account: "111122223333", region: "eu-west-1" } });

const visits = new dynamodb.Table(stack, "Visits", {
  partitionKey: { name: "id", type: dynamodb.AttributeType.STRING },
  removalPolicy: RemovalPolicy.DESTROY,
});

const greeter = new lambda.Function(stack, "Greeter", {
  functionName: "greeter",
  runtime: lambda.Runtime.NODEJS_26_X,
  handler: "index.handler",
  code: lambda.Code.fromInline(HANDLER),
  environment: { TABLE: visits.tableName, GREETING: app.node.tryGetContext("greeting") ?? "Hello" },
});
visits.grantReadWriteData(greeter);

const queueName = app.node.tryGetContext("queue");
if (queueName) {
  new sqs.Queue(stack, "Jobs", { queueName }).node.addDependency(greeter);
}

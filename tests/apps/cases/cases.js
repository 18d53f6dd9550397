// Small apps in which one edit shows one rule. `tests/e2e/tests/cdk_edits.rs` deploys them.
//
//   node cases.js FOLDER      writes the cloud assemblies FOLDER/CASE/1, FOLDER/CASE/2, …

const cdk = require("aws-cdk-lib");

const { aws_apigateway: apigateway, aws_dynamodb: dynamodb, aws_lambda: lambda, aws_s3: s3, aws_sqs: sqs, aws_ssm: ssm } = cdk;
const { aws_lambda_event_sources: sources } = cdk;

process.env.CDK_VALIDATION = "false";

const removalPolicy = cdk.RemovalPolicy.DESTROY;
const parameter = (scope, stringValue) => new ssm.StringParameter(scope, "Value", { stringValue });
const output = (scope, id, value) => new cdk.CfnOutput(scope, id, { value });

function stack(scope, id) {
  const made = new cdk.Stack(scope, id);
  new ssm.StringParameter(made, "Anchor", { stringValue: id });
  return made;
}

function table(scope, id) {
  const made = new dynamodb.Table(scope, id, { partitionKey: { name: "id", type: dynamodb.AttributeType.STRING }, removalPolicy });
  output(scope, "Name", made.tableName);
  return made;
}

function alias(scope, id, answer, environment) {
  const code = lambda.Code.fromInline(`import os\ndef handler(event, context): return os.environ["TABLE"] if event else ${answer}`);
  const made = new lambda.Function(scope, id, { runtime: lambda.Runtime.PYTHON_3_12, handler: "index.handler", code, environment });
  const live = made.addAlias("live");
  output(scope, "Live", live.functionArn);
  output(scope, "Version", made.currentVersion.functionArn);
  return live;
}

function bucket(scope, autoDeleteObjects) {
  const made = new s3.Bucket(scope, "Files", { autoDeleteObjects, removalPolicy });
  output(scope, "Name", made.bucketName);
  return made;
}

function api(scope, routes) {
  const made = new apigateway.RestApi(scope, "Api", { cloudWatchRole: false });
  const integration = new apigateway.MockIntegration({ integrationResponses: [{ statusCode: "200" }] });
  for (const route of routes) made.root.addResource(route).addMethod("GET", integration, { methodResponses: [{ statusCode: "200" }] });
  output(scope, "Id", made.restApiId);
  return made;
}

// Each case has its number of steps, and builds the app of one step.
const cases = {
  alias: [6, (app, step) => {
    const scope = stack(app, "Alias");
    const data = table(scope, step < 5 ? "Orders" : "Sales");
    if (step === 6) data.node.defaultChild.tableName = "alias-sales";
    alias(scope, step < 4 ? "Old" : "New", Math.min(step, 3), { TABLE: data.tableName });
  }],
  route: [4, (app, step) => {
    const routes = step < 4 ? ["a", "b", "c"].slice(0, step) : ["a", "c"];
    parameter(stack(app, "RouteSite"), api(stack(app, "Route"), routes).url);
  }],
  policy: [2, (app, step) => {
    const files = new s3.Bucket(stack(app, "Policy"), "Files", { enforceSSL: step === 1, removalPolicy });
    parameter(stack(app, "PolicyReader"), files.bucketName);
  }],
  stages: [3, (app, step) => {
    const [dev, prod] = ["Dev", "Prod"].map((id) => stack(new cdk.Stage(app, id), "Stages"));
    table(dev, step === 1 ? "Old" : "New");
    if (step < 3) table(prod, step === 1 ? "Old" : "New");
    else new dynamodb.Table(dev, "Audit", { partitionKey: { name: "id", type: dynamodb.AttributeType.STRING }, removalPolicy });
  }],
  "renamed-stack": [3, (app, step) => {
    const scope = new cdk.Stack(app, ["First", "Second", "Third"][step - 1]);
    const data = table(scope, "Orders");
    const jobs = new sqs.Queue(new cdk.NestedStack(scope, "Inner"), "Jobs");
    const live = alias(scope, "Work", 1, { TABLE: data.tableName });
    live.addEventSource(new sources.SqsEventSource(jobs));
    api(scope, ["a"]).root.addMethod("GET", new apigateway.LambdaIntegration(live));
    new cdk.CfnOutput(scope, "Fixed", { exportName: "renamed-orders", value: data.tableName });
    parameter(stack(app, "RenamedReader"), data.tableArn);
  }],
  emptied: [4, (app, step) => {
    const scope = stack(app, "Emptied");
    if (step === 4) return;
    const files = bucket(scope, step > 1);
    if (step === 3) files.node.defaultChild.addOverride("DeletionPolicy", "Retain");
    if (step === 2) new cdk.CfnResource(scope, "Last", { type: "AWS::Athena::WorkGroup", properties: { Name: "emptied-last" } }).node.addDependency(files);
  }],
};

for (const [name, [steps, build]] of Object.entries(cases)) {
  for (let step = 1; step <= steps; step++) {
    const context = { "aws:cdk:enable-path-metadata": true, "aws:cdk:enable-asset-metadata": true, "aws:cdk:disable-stack-trace": true };
    const app = new cdk.App({ outdir: `${process.argv[2]}/${name}/${step}`, context });
    build(app, step);
    app.synth();
  }
}

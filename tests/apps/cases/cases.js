// Small apps in which one edit shows one rule. `tests/e2e/tests/deploys/cdk_edits.rs` deploys them.
//
//   node cases.js FOLDER      writes the cloud assemblies FOLDER/CASE/1, FOLDER/CASE/2, …

const cdk = require("aws-cdk-lib");

const { aws_apigateway: apigateway, aws_dynamodb: dynamodb, aws_lambda: lambda, aws_s3: s3, aws_sqs: sqs, aws_ssm: ssm } = cdk;
const { aws_iam: iam, aws_lambda_event_sources: sources, aws_sso: sso } = cdk;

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
    // Each step after the first gives somebody a permission without a new statement.
  holders: [5, (app, step) => {
    const scope = stack(app, "Holders");
    const assumedBy = new iam.ServicePrincipal("lambda.amazonaws.com");
    const roles = ["Admin", "Guest"].map((id) => new iam.Role(scope, id, { assumedBy }));
    const all = new iam.PolicyStatement({ actions: ["*"], resources: ["*"] });
    new iam.Policy(scope, "All", { roles: roles.slice(0, step > 1 ? 2 : 1), statements: [all] });
    const queues = ["Open", "Closed"].map((id) => new sqs.Queue(scope, id));
    const open = new iam.PolicyStatement({ actions: ["sqs:SendMessage"], resources: ["*"], principals: [new iam.AnyPrincipal()] });
    new sqs.QueuePolicy(scope, "Public", { queues: queues.slice(0, step > 2 ? 2 : 1) }).document.addStatements(open);
    if (step < 4) return;
    const instanceArn = "arn:aws:sso:::instance/ssoins-1234567890abcdef";
    const managedPolicies = step > 4 ? ["arn:aws:iam::aws:policy/AdministratorAccess"] : undefined;
    const set = new sso.CfnPermissionSet(scope, "Set", { instanceArn, name: "people", managedPolicies });
    const principal = { principalId: "11111111-2222-3333-4444-555555555555", principalType: "USER" };
    const target = { targetId: "123456789012", targetType: "AWS_ACCOUNT" };
    new sso.CfnAssignment(scope, "Assigned", { instanceArn, permissionSetArn: set.attrPermissionSetArn, ...principal, ...target });
  }],
  settings: [3, (app, step) => {
    const scope = stack(app, "Settings");
    scope.terminationProtection = step === 1;
    new sqs.Queue(scope, "Jobs", { removalPolicy: step < 3 ? cdk.RemovalPolicy.RETAIN : removalPolicy });
  }],
  granted: [2, (app, step) => {
    const stage = new cdk.Stage(app, "Dev");
    const [data, user] = ["GrantData", "GrantApi"].map((id) => stack(stage, id));
    const role = new iam.Role(user, "Role", { assumedBy: new iam.ServicePrincipal("lambda.amazonaws.com") });
    if (step === 1) return;
    new s3.Bucket(data, "Files", { removalPolicy }).grantRead(role);
    for (let number = 0; number < 22; number++) new ssm.StringParameter(data, `Value${number}`, { stringValue: "v" });
    table(new cdk.NestedStack(data, "Inner"), "Orders");
    output(data, "Note", "one\n::error::two");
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

// The app that `cdk` and `cdkdctl` both get. Each stack has a parameter whose value is new for each command, so a deploy shows.

const fs = require("node:fs");
const cdk = require("aws-cdk-lib/core");

const { REVISION, SHAPE, STACK_NAME, PINNED_ACCOUNT, PINNED_REGION, WARNING, WITHOUT_QUEUE } = process.env;
const { BROKEN, CDK_DEFAULT_ACCOUNT, FAILING, IMPORT, NAMED_AFTER_OUTDIR, NEW_EXPORT, PADDED } = process.env;
const app = new cdk.App({ outdir: process.env.OUTDIR });
if (BROKEN) throw new Error("a pull request has broken the app");

function stack(scope, id, props, description = "none") {
  // This synthesizer needs no `cdk bootstrap`.
  const made = new cdk.Stack(scope, id, { synthesizer: new cdk.LegacyStackSynthesizer(), ...props });
  const properties = { Name: `/judged/${made.stackName}`, Type: "String", Value: REVISION, Description: description };
  new cdk.CfnResource(made, "Revision", { type: "AWS::SSM::Parameter", properties });
  return made;
}

if (SHAPE !== "empty" && SHAPE !== "onlyStages") {
  const ofOutdir = NAMED_AFTER_OUTDIR && `in-${app.outdir.replace(/\W/g, "-")}`;
  const stackName = STACK_NAME ?? ofOutdir ?? app.node.tryGetContext("name");
  const shop = stack(app, "Shop", { stackName, env: { account: PINNED_ACCOUNT, region: PINNED_REGION } });
  if (WARNING) cdk.Annotations.of(shop).addWarningV2("judged", WARNING);
  if (IMPORT) {
    const properties = { Name: "/imported", Type: "String", Value: "by hand" };
    new cdk.CfnResource(shop, "Imported", { type: "AWS::SSM::Parameter", properties }).applyRemovalPolicy(cdk.RemovalPolicy.RETAIN);
  }
}

if (SHAPE === "stages" || SHAPE === "onlyStages") {
  for (const stage of ["Test", "Prod"]) {
    const api = stack(new cdk.Stage(app, stage), "Api");
    const properties = { VisibilityTimeout: 99_999 };
    if (FAILING === stage) new cdk.CfnResource(api, "Refused", { type: "AWS::SQS::Queue", properties });
  }
}

if (SHAPE === undefined) {
  const data = stack(app, "Data");
  new cdk.CfnOutput(data, "Shared", { exportName: "shared", value: "value" });
  if (!WITHOUT_QUEUE) new cdk.CfnResource(data, "Jobs", { type: "AWS::SQS::Queue" });
  if (NEW_EXPORT) new cdk.CfnOutput(data, "New", { exportName: "new", value: "value" });

  stack(app, "Api", {}, cdk.Fn.importValue(NEW_EXPORT ? "new" : "shared"));
  const web = stack(app, "web");
  stack(app, "Europe", { stackName: "web", env: { region: "eu-west-1" } });
  stack(app, "Canary").addDependency(web);
  stack(new cdk.Stage(app, "Dev"), "Api");
}

if (SHAPE === "lookups") {
  const withLookup = (id, account, parameterName) => {
    const made = stack(app, id, { env: { account, region: "us-east-1" } });
    const dummyValue = `dummy-value-for-${parameterName}`;
    return cdk.ContextProvider.getValue(made, { provider: "ssm", props: { parameterName }, dummyValue }).value;
  };
  withLookup("Test", CDK_DEFAULT_ACCOUNT, "/judged/Data");
  withLookup("Later", CDK_DEFAULT_ACCOUNT, "/not/yet/there");
  stack(app, "Borrower", {}, withLookup("Prod", "999999999999", "/judged/Data"));
}

if (PADDED) fs.appendFileSync(app.synth().getStackByName("Shop").templateFullPath, " ".repeat(2_000_000));

// The app that `cdk` and `cdkdctl` both get. Each stack has a parameter whose value is new for each command, so a deploy shows.

const cdk = require("aws-cdk-lib/core");

const { REVISION, SHAPE, STACK_NAME, PINNED_ACCOUNT, PINNED_REGION, WARNING, WITHOUT_QUEUE } = process.env;
const app = new cdk.App({ outdir: process.env.OUTDIR });

function stack(scope, id, props, description = "none") {
  // This synthesizer needs no `cdk bootstrap`.
  const made = new cdk.Stack(scope, id, { synthesizer: new cdk.LegacyStackSynthesizer(), ...props });
  const properties = { Name: `/judged/${made.stackName}`, Type: "String", Value: REVISION, Description: description };
  new cdk.CfnResource(made, "Revision", { type: "AWS::SSM::Parameter", properties });
  return made;
}

if (SHAPE !== "empty") {
  const stackName = STACK_NAME ?? app.node.tryGetContext("name");
  const shop = stack(app, "Shop", { stackName, env: { account: PINNED_ACCOUNT, region: PINNED_REGION } });
  if (WARNING) cdk.Annotations.of(shop).addWarningV2("judged", WARNING);
}

if (SHAPE === undefined) {
  const data = stack(app, "Data");
  new cdk.CfnOutput(data, "Shared", { exportName: "shared", value: "value" });
  if (!WITHOUT_QUEUE) new cdk.CfnResource(data, "Jobs", { type: "AWS::SQS::Queue" });

  stack(app, "Api", {}, cdk.Fn.importValue("shared"));
  const web = stack(app, "web");
  stack(app, "Europe", { stackName: "web", env: { region: "eu-west-1" } });
  stack(app, "Canary").addDependency(web);
  stack(new cdk.Stage(app, "Dev"), "Api");
}

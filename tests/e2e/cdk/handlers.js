// Stacks with the real handlers of CDK: some whose second create does harm, and one that returns a credential.

const cdk = require("aws-cdk-lib/core");
const cognito = require("aws-cdk-lib/aws-cognito");
const route53 = require("aws-cdk-lib/aws-route53");
const ssm = require("aws-cdk-lib/aws-ssm");
const cr = require("aws-cdk-lib/custom-resources");

const app = new cdk.App();
const stack = new cdk.Stack(app, process.env.STACK);
const { ROUND } = process.env;

function call(id, action, parameters) {
  const onCreate = { service: "SSM", action, parameters, physicalResourceId: cr.PhysicalResourceId.of(id) };
  const policy = cr.AwsCustomResourcePolicy.fromSdkCalls({ resources: ["*"] });
  return new cr.AwsCustomResource(stack, id, { onCreate, policy, installLatestAwsSdk: false });
}

if (stack.stackName === "Seeded") {
  const seed = call("Seed", "putParameter", { Name: "/counter", Type: "String", Value: ROUND, Overwrite: true });
  call("Read", "getParameter", { Name: "/counter" }).node.addDependency(seed);

  const zone = new route53.HostedZone(stack, "Zone", { zoneName: "example.com" });
  const target = route53.RecordTarget.fromIpAddresses("192.0.2.1");
  new route53.ARecord(stack, "Www", { zone, recordName: "www", target, deleteExisting: true });
} else {
  const client = new cognito.UserPool(stack, "Users").addClient("Web", { generateSecret: true });
  const stringValue = `${ROUND}:${client.userPoolClientSecret.unsafeUnwrap()}`;
  new ssm.StringParameter(stack, "Login", { parameterName: "/login", stringValue });
}

// An HTTP API with a definition, which Cloud Control cannot update. With the context key `changed`, it gets another route.

const cdk = require("aws-cdk-lib");
const { aws_apigatewayv2: apigateway } = cdk;

const app = new cdk.App();
const stack = new cdk.Stack(app, "Routes");
const path = app.node.tryGetContext("changed") ? "/second" : "/first";
new apigateway.CfnApi(stack, "Api", {
  body: {
    openapi: "3.0.1",
    info: { title: cdk.Aws.STACK_NAME, version: "1" },
    paths: { [path]: { get: { responses: { default: { description: "nothing" } } } } },
  },
});

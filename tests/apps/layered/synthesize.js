// Two apps of four stacks, each of which uses the one before. `cargo xtask bench deploy layered` times their first deploys.
//
//   node synthesize.js FOLDER NAME...
//
// It writes the cloud assemblies FOLDER/NAME-service and FOLDER/NAME-serverless for each name.

const path = require("path");
const cdk = require("aws-cdk-lib");
const { aws_cloudfront: cloudfront, aws_dynamodb: dynamodb, aws_ec2: ec2, aws_ecs: ecs, aws_lambda: lambda, aws_rds: rds } = cdk;

// CDK's check of the templates changes none of them, and would take most of the time.
process.env.CDK_VALIDATION = "false";

// These are environments for pull requests, which leave nothing behind.
const removalPolicy = cdk.RemovalPolicy.DESTROY;

/** @param {(id: string) => cdk.Stack} addStack */
function service(addStack) {
  const vpc = new ec2.Vpc(addStack("Network"), "Vpc", { maxAzs: 2, natGateways: 1, restrictDefaultSecurityGroup: false });

  const database = new rds.DatabaseInstance(addStack("Database"), "Database", {
    vpc,
    engine: rds.DatabaseInstanceEngine.postgres({ version: rds.PostgresEngineVersion.VER_17 }),
    removalPolicy,
  });

  const web = new cdk.aws_ecs_patterns.ApplicationLoadBalancedFargateService(addStack("Service"), "Web", {
    vpc,
    minHealthyPercent: 100,
    circuitBreaker: { rollback: true },
    taskImageOptions: {
      image: ecs.ContainerImage.fromRegistry("nginx:1.27"),
      environment: { DATABASE: database.dbInstanceEndpointAddress },
      secrets: { PASSWORD: ecs.Secret.fromSecretsManager(database.secret, "password") },
    },
  });
  web.service.connections.allowTo(database, ec2.Port.POSTGRES);

  const protocolPolicy = cloudfront.OriginProtocolPolicy.HTTP_ONLY;
  const origin = new cdk.aws_cloudfront_origins.LoadBalancerV2Origin(web.loadBalancer, { protocolPolicy });
  new cloudfront.Distribution(addStack("Edge"), "Site", { defaultBehavior: { origin } });
}

/**
 * @param {cdk.Stack} stack
 * @param {Record<string, string>} environment
 */
function addFunction(stack, environment) {
  return new lambda.Function(stack, "Handler", {
    runtime: lambda.Runtime.PYTHON_3_13,
    handler: "index.handler",
    code: lambda.Code.fromInline("def handler(event, context): return {}"),
    environment,
  });
}

/** @param {(id: string) => cdk.Stack} addStack */
function serverless(addStack) {
  const partitionKey = { name: "id", type: dynamodb.AttributeType.STRING };
  const table = new dynamodb.Table(addStack("Data"), "Orders", { partitionKey, removalPolicy });

  const orders = addFunction(addStack("Orders"), { TABLE: table.tableName });
  table.grantReadWriteData(orders);

  const checkout = addFunction(addStack("Checkout"), { ORDERS: orders.functionName });
  orders.grantInvoke(checkout);

  const api = addFunction(addStack("Api"), { CHECKOUT: checkout.functionName });
  checkout.grantInvoke(api);
  api.addFunctionUrl();
}

const [folder, ...names] = process.argv.slice(2);
const context = require("aws-cdk-lib/recommended-feature-flags.json");
for (const name of names) {
  for (const [kind, build] of Object.entries({ service, serverless })) {
    const app = new cdk.App({ outdir: path.join(folder, `${name}-${kind}`), context });
    build((id) => new cdk.Stack(app, `${name}${id}`));
    app.synth();
  }
}

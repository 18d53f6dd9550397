// A web service as many teams have one: a VPC, a load balancer, Fargate, a database, a user pool and a function.

const fs = require("fs");
const path = require("path");
const cdk = require("aws-cdk-lib");
const cognito = require("aws-cdk-lib/aws-cognito");
const ec2 = require("aws-cdk-lib/aws-ec2");
const ecs = require("aws-cdk-lib/aws-ecs");
const elb = require("aws-cdk-lib/aws-elasticloadbalancingv2");
const lambda = require("aws-cdk-lib/aws-lambda");
const rds = require("aws-cdk-lib/aws-rds");
const s3 = require("aws-cdk-lib/aws-s3");
const sqs = require("aws-cdk-lib/aws-sqs");

const DEFAULTS = {
  natGateways: 1,
  databaseSize: "t4g.micro",
  storage: 20,
  encrypted: false,
  image: "nginx:1.27",
  logLevel: "info",
  callbackUrls: ["https://shop.example.com/login"],
  passwordLength: 8,
  report: "daily",
  hasQueue: true,
};

/** Writes the code of a function, and returns its folder. */
function writeCode(sources, report) {
  const folder = path.join(sources, report);
  fs.mkdirSync(folder, { recursive: true });
  fs.writeFileSync(path.join(folder, "index.js"), `exports.handler = async () => "${report}";\n`);
  return folder;
}

class ServiceStack extends cdk.Stack {
  constructor(app, sources, changedSettings) {
    super(app, "Shop");
    const settings = { ...DEFAULTS, ...changedSettings };
    const removalPolicy = cdk.RemovalPolicy.DESTROY;
    const vpc = new ec2.Vpc(this, "Vpc", { maxAzs: 2, natGateways: settings.natGateways });

    this.files = new s3.Bucket(this, "Files");
    this.database = new rds.DatabaseInstance(this, "Database", {
      vpc,
      engine: rds.DatabaseInstanceEngine.postgres({ version: rds.PostgresEngineVersion.VER_17 }),
      instanceType: new ec2.InstanceType(settings.databaseSize),
      allocatedStorage: settings.storage,
      storageEncrypted: settings.encrypted,
      port: 5432,
    });

    this.users = new cognito.UserPool(this, "Users", { passwordPolicy: { minLength: settings.passwordLength } });
    this.users.addClient("Browser", { oAuth: { callbackUrls: settings.callbackUrls } });

    this.task = new ecs.FargateTaskDefinition(this, "Task");
    this.container = this.task.addContainer("web", {
      image: ecs.ContainerImage.fromRegistry(settings.image),
      portMappings: [{ containerPort: 80 }],
      environment: { DATABASE: this.database.dbInstanceEndpointAddress, LOG_LEVEL: settings.logLevel },
      secrets: { PASSWORD: ecs.Secret.fromSecretsManager(this.database.secret, "password") },
    });
    const cluster = new ecs.Cluster(this, "Cluster", { vpc });
    this.service = new ecs.FargateService(this, "Web", {
      cluster,
      taskDefinition: this.task,
      minHealthyPercent: 100,
      circuitBreaker: { rollback: true },
    });
    this.database.connections.allowDefaultPortFrom(this.service);
    this.files.grantRead(this.task.taskRole);

    this.balancer = new elb.ApplicationLoadBalancer(this, "Balancer", { vpc, internetFacing: true });
    this.listener = this.balancer.addListener("Http", { port: 80 });
    this.targets = this.listener.addTargets("Web", { port: 80, targets: [this.service] });

    this.reports = new lambda.Function(this, "Reports", {
      vpc,
      runtime: lambda.Runtime.NODEJS_22_X,
      handler: "index.handler",
      code: lambda.Code.fromAsset(writeCode(sources, settings.report)),
      environment: { BUCKET: this.files.bucketName },
    });
    this.files.grantPut(this.reports);
    if (settings.hasQueue) {
      const jobs = new sqs.Queue(this, "Jobs", { removalPolicy });
      jobs.grantSendMessages(this.reports);
      this.reports.addEnvironment("JOBS", jobs.queueUrl);
    }
  }
}

module.exports = { ServiceStack };

// Everyday edits of the service. Each one starts from the unedited stack, and has other `settings`, or code to `apply` to it.

const cdk = require("aws-cdk-lib");
const ec2 = require("aws-cdk-lib/aws-ec2");
const elb = require("aws-cdk-lib/aws-elasticloadbalancingv2");

module.exports = {
  "new-code": { settings: { report: "weekly" } },
  "new-image": { settings: { image: "nginx:1.28" } },
  "change-variables": {
    settings: { logLevel: "debug" },
    apply: ({ container, users }) => container.addEnvironment("USER_POOL", users.userPoolId),
  },
  "tag-everything": { apply: (stack) => cdk.Tags.of(stack).add("team", "checkout") },
  "grant-write": { apply: ({ files, task }) => files.grantWrite(task.taskRole) },
  "grant-user-pool": { apply: ({ users, reports }) => users.grant(reports, "cognito-idp:ListUsers") },
  "connect-to-database": { apply: ({ reports, database }) => reports.connections.allowToDefaultPort(database) },
  "open-port": {
    apply: ({ balancer }) => balancer.connections.allowFrom(ec2.Peer.ipv4("203.0.113.0/24"), ec2.Port.tcp(8443), "Office"),
  },
  "add-listener-rule": {
    apply: ({ listener, targets }) => {
      const conditions = [elb.ListenerCondition.pathPatterns(["/api/*"])];
      listener.addTargetGroups("Api", { priority: 10, conditions, targetGroups: [targets] });
      targets.configureHealthCheck({ path: "/health" });
    },
  },
  "add-scaling": {
    apply: ({ service }) =>
      service.autoScaleTaskCount({ maxCapacity: 4 }).scaleOnCpuUtilization("Cpu", { targetUtilizationPercent: 60 }),
  },
  "resize-database": { settings: { databaseSize: "t4g.large", storage: 100 } },
  "encrypt-database": { settings: { encrypted: true } },
  "change-sign-in": {
    settings: { passwordLength: 12, callbackUrls: ["https://admin.example.com/login", "https://shop.example.com/login"] },
  },
  "add-nat-gateway": { settings: { natGateways: 2 } },
  "remove-queue": { settings: { hasQueue: false } },
};

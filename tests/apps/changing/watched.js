// The shop as an app for the real CDK CLI. It synthesizes the last of the commits that `commits.json` in the current folder lists.

const fs = require("fs");
const cdk = require("aws-cdk-lib");
const { listed } = require("./commits");
const { Shop } = require("./stage");

const isPrepared = Object.keys(require.cache).some((file) => file.endsWith("preload.cjs"));
console.error(`the app runs in a ${isPrepared ? "prepared" : "cold"} process`);

const { states } = listed(JSON.parse(fs.readFileSync("commits.json"))).at(-1);
const app = new cdk.App();
fs.mkdirSync(".sources", { recursive: true });
for (const [stage, state] of Object.entries(states)) new Shop(app, stage, state, ".sources");
// Only this stack is deployed, because the test is about the assembly.
new cdk.aws_sqs.Queue(new cdk.Stack(app, "Probe"), "Queue");

// Takes the place of `bin/shop.ts` in the app of `cdk init`. The names of its five stacks begin with that of the folder above the app.

import * as path from "node:path";
import * as cdk from "aws-cdk-lib/core";
import * as dynamodb from "aws-cdk-lib/aws-dynamodb";
import * as lambda from "aws-cdk-lib/aws-lambda";
import * as s3 from "aws-cdk-lib/aws-s3";
import * as sns from "aws-cdk-lib/aws-sns";
import * as sqs from "aws-cdk-lib/aws-sqs";
import { GREETING } from "../lib/greeting";

const isPrepared = Object.keys(require.cache).some((file) => file.endsWith("preload.cjs"));
console.error(`the app runs in a ${isPrepared ? "prepared" : "cold"} process`);

const app = new cdk.App();
const name = path.basename(path.dirname(process.cwd()));
const stack = (id: string): cdk.Stack => new cdk.Stack(app, `${name}${id}`);

const orders = new dynamodb.Table(stack("Data"), "Orders", { partitionKey: { name: "id", type: dynamodb.AttributeType.STRING } });
const files = new s3.Bucket(stack("Files"), "Files");
const jobs = new sqs.Queue(stack("Jobs"), "Jobs");
const news = new sns.Topic(stack("News"), "News");
const handler = new lambda.Function(stack("Api"), "Handler", {
  functionName: name,
  runtime: lambda.Runtime.PYTHON_3_13,
  handler: "index.handler",
  code: lambda.Code.fromAsset("handler"),
  timeout: cdk.Duration.seconds(30),
  environment: { GREETING: app.node.tryGetContext("greeting") ?? GREETING },
});
orders.grantReadWriteData(handler);
files.grantRead(handler);
jobs.grantSendMessages(handler);
news.grantPublish(handler);

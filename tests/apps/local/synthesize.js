// An app for the tests of `cdkdctl local`.
//
//   node synthesize.js FOLDER [BUSYBOX]
//
// It writes the assembly FOLDER/cdk.out. With the path of a static BusyBox, the app also has containers.

const fs = require("fs");
const path = require("path");
const cdk = require("aws-cdk-lib");
const { aws_ecs: ecs, aws_lambda: lambda, aws_secretsmanager: secrets, aws_sqs: sqs } = cdk;

process.env.CDK_VALIDATION = "false";
const [folder, busybox] = process.argv.slice(2);
fs.mkdirSync(folder, { recursive: true });

function folderOf(files) {
  const source = fs.mkdtempSync(path.join(folder, "source-"));
  for (const [name, content] of Object.entries(files)) {
    fs.mkdirSync(path.dirname(path.join(source, name)), { recursive: true });
    fs.writeFileSync(path.join(source, name), content, { mode: 0o755 });
  }
  return source;
}

const app = new cdk.App({ outdir: path.join(folder, "cdk.out") });
const stack = new cdk.Stack(app, busybox ? "LocalContainers" : "Local");
const queue = new sqs.Queue(stack, "Jobs");
const token = cdk.SecretValue.secretsManager(stack.stackName, { jsonField: "token" }).unsafeUnwrap();
const environment = { MODE: "plain", QUEUE: queue.queueName, TOKEN: `Bearer ${token}` };

if (busybox) {
  const runtime = `api=http://$AWS_LAMBDA_RUNTIME_API/2018-06-01/runtime/invocation
event=$(wget -qO- $api/next) && wget -qO- --post-data "[$event, \\"$TOKEN\\"]" $api/1/response`;
  const image = folderOf({
    Dockerfile: 'FROM scratch\nCOPY busybox /bin/sh\nCOPY runtime /\nCMD ["/bin/sh", "/runtime"]\n', busybox: fs.readFileSync(busybox), runtime,
  });
  new lambda.DockerImageFunction(stack, "Boxed", { code: lambda.DockerImageCode.fromImageAsset(image), environment, timeout: cdk.Duration.minutes(1) });

  const add = (task, name, script, props) =>
    task.addContainer(name, { image: ecs.ContainerImage.fromAsset(image), entryPoint: ["/bin/sh", "-c"], command: [script], ...props });
  const task = new ecs.FargateTaskDefinition(stack, "Task", { volumes: [{ name: "shared" }] });
  const secret = ecs.Secret.fromSecretsManager(secrets.Secret.fromSecretNameV2(stack, "Secret", stack.stackName), "token");
  const client = add(task, "client", 'echo "$(wget -qO- http://127.0.0.1:28731/page) $QUEUE $TOKEN"; exit 7', {
    environment: { QUEUE: queue.queueName }, secrets: { TOKEN: secret },
  });
  const server = add(task, "server", "sleep 1; httpd -f -p 127.0.0.1:28731 -h /shared", {
    portMappings: [{ containerPort: 28731 }], healthCheck: { command: ["CMD-SHELL", "wget -qO- http://127.0.0.1:28731/page"] },
  });
  const first = add(task, "first", "sleep 1; echo written > /shared/page", { essential: false });
  for (const container of [first, server]) container.addMountPoints({ sourceVolume: "shared", containerPath: "/shared", readOnly: false });
  server.addContainerDependencies({ container: first, condition: ecs.ContainerDependencyCondition.SUCCESS });
  client.addContainerDependencies({ container: server, condition: ecs.ContainerDependencyCondition.HEALTHY });
  const asset = new cdk.aws_ecr_assets.DockerImageAsset(stack, "Asset", { directory: image });
  add(new ecs.FargateTaskDefinition(stack, "Locked"), "only", "echo written > /file || echo read-only", {
    image: ecs.ContainerImage.fromEcrRepository(asset.repository, asset.imageTag), readonlyRootFilesystem: true,
    environment: { PATH: "/app/bin" },
  });
  add(new ecs.FargateTaskDefinition(stack, "Endless"), "only", "httpd -p 28732; echo running; sleep 600", {
    portMappings: [{ containerPort: 28732 }],
  });
} else {
  const layer = new lambda.LayerVersion(stack, "Shared", {
    code: lambda.Code.fromAsset(folderOf({
      "python/shared.py": "NAME = 'layer'\n",
      "nodejs/node_modules/shared/index.js": "exports.name = 'layer';\n",
      "bin/respond": `#!/usr/bin/env node
const api = "http://" + process.env.AWS_LAMBDA_RUNTIME_API + "/2018-06-01/runtime/invocation/";
fetch(api + "next").then((event) => fetch(api + "1/response", { method: "POST", body: event.body, duplex: "half" }));`,
    })),
  });
  const add = (scope, id, runtime, code, seconds = 30) =>
    new lambda.Function(scope, id, {
      runtime, code, environment, handler: "index.handler", layers: [layer], timeout: cdk.Duration.seconds(seconds),
    });
  const asset = (files) => lambda.Code.fromAsset(folderOf(files));
  add(stack, "Node", lambda.Runtime.NODEJS_22_X, asset({ "index.js": `exports.handler = async (event) => {
    console.log("a line of the log");
    return [event.say.toUpperCase(), require("shared").name, process.env.QUEUE, process.env.TOKEN];
  };` }));
  add(stack, "Module", lambda.Runtime.NODEJS_22_X, asset({ "index.mjs": `import shared from "shared";
  export function handler(event, context, callback) {
    const result = [shared.name];
    setTimeout(() => result.push("later"), 50);
    callback(null, result);
  }` }));
  add(stack, "Python", lambda.Runtime.PYTHON_3_13, asset({
    "index.py": "import shared\ndef handler(event, context):\n    return [event['say'], shared.NAME, context.get_remaining_time_in_millis() > 0]\n",
  }));
  const vendored = add(stack, "Vendored", lambda.Runtime.PYTHON_3_13, asset({
    "vendor/own.py": "NAME = 'own'\n",
    "index.py": `import os, own, shared
def handler(event, context):
    return [own.NAME, shared.NAME, os.environ['AWS_EXECUTION_ENV'], os.environ['TZ']]
`,
  }));
  vendored.addEnvironment("PYTHONPATH", "/var/task/vendor").addEnvironment("PATH", "/opt/bin");
  const isInAws = new cdk.CfnCondition(stack, "IsInAws", { expression: cdk.Fn.conditionEquals(cdk.Aws.PARTITION, "aws") });
  vendored.node.defaultChild.layers = [cdk.Fn.conditionIf(isInAws.logicalId, layer.layerVersionArn, cdk.Aws.NO_VALUE).toString()];
  add(stack, "Provided", lambda.Runtime.PROVIDED_AL2023, asset({ bootstrap: "#!/bin/sh\nexec respond\n" }));
  const neighbour = new cdk.Stack(app, "Neighbour");
  add(neighbour, "Imports", lambda.Runtime.PYTHON_3_13, lambda.Code.fromInline(
    "import shared\ndef handler(event, context):\n    return shared.NAME\n",
  ));
  const loops = new cdk.Stack(app, "Loops");
  loops.addTransform("AWS::LanguageExtensions");
  const inline = (Runtime, ZipFile) =>
    ({ Type: "AWS::Lambda::Function", Properties: { Runtime, Handler: "index.handler", Timeout: 30, Code: { ZipFile: { "Fn::Sub": ZipFile } } } });
  const handlers = {
    "Python${Name}": inline("python3.13", "import cfnresponse\nhandler = lambda event, context: cfnresponse.send(event, context, 'SUCCESS', {}, '${Name}')"),
    "Node${Name}": inline("nodejs22.x", "exports.handler = (event, context) => require('cfn-response').send(event, context, 'SUCCESS', {}, '${Name}');"),
  };
  new (class extends cdk.CfnElement {
    _toCloudFormation() {
      return { Resources: { "Fn::ForEach::Handlers": ["Name", ["First", "Second"], handlers] } };
    }
  })(loops, "Handlers");
  const slow = "import shared, subprocess\ndef handler(event, context):\n    subprocess.run(['sh', '-c', 'echo sleeping; exec sleep 600'])\n";
  add(new cdk.NestedStack(stack, "Inner"), "Slow", lambda.Runtime.PYTHON_3_13, lambda.Code.fromInline(slow), 2);
  add(neighbour, "Sleeps", lambda.Runtime.PYTHON_3_13, lambda.Code.fromInline(slow), 900);
}
app.synth();

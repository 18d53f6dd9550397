// An app in which the stacks that are not chosen have faults. Each run and each bundling leaves a line in `log`.
// The default rules of CDK take seconds to load, and none of them matters here.
process.env.CDK_VALIDATION = 'false';
const fs = require('node:fs');
const cdk = require('aws-cdk-lib');
const { Asset } = require('aws-cdk-lib/aws-s3-assets');
const { StringParameter } = require('aws-cdk-lib/aws-ssm');

const log = (word) => fs.appendFileSync('log', `${word}\n`);
log('run');

/** Adds an asset whose hash depends on its bundled content, and returns its key. */
function bundled(scope, word) {
  fs.mkdirSync(word, { recursive: true });
  const tryBundle = (folder) => {
    log(word);
    if (word === 'broken') throw new Error('this cannot be bundled here');
    fs.writeFileSync(`${folder}/built`, word);
    return true;
  };
  const bundling = { image: cdk.DockerImage.fromRegistry('none'), local: { tryBundle } };
  return new Asset(scope, 'Code', { path: word, assetHashType: cdk.AssetHashType.OUTPUT, bundling }).s3ObjectKey;
}

function keep(scope, stringValue) {
  new StringParameter(scope, 'P', { stringValue }).node.defaultChild.overrideLogicalId('P');
  return scope;
}

const app = new cdk.App();
const stack = (id, scope = app) => new cdk.Stack(scope, id, { analyticsReporting: false });

const base = stack('ChosenBase');
const key = bundled(base, 'base');
keep(base, key);
keep(stack('ChosenBorrower'), key);

const good = stack('ChosenGood');
keep(good, bundled(new cdk.NestedStack(good, 'Inner'), 'good'));
keep(good.node.findChild('Inner'), 'inner');
good.addStackDependency(base);

const api = stack('Api', new cdk.Stage(app, 'Chosen'));
keep(api, bundled(api, 'api'));

cdk.Annotations.of(keep(stack('ChosenBad'), 'bad')).addError('this stack is wrong');
bundled(stack('ChosenBroken'), 'broken');

const prod = new cdk.Stage(app, 'Prod');
cdk.Annotations.of(keep(stack('Bad', prod), 'bad')).addError('this stage is wrong');
// A pipeline synthesizes its stages so, and then every `cdk synth` validates them.
prod.synth({ validateOnSynthesis: true });

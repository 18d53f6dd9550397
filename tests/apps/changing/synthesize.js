// Synthesizes each commit of a history of the shop, in one process, because loading CDK takes longer than a synthesis.
//
//   node synthesize.js FOLDER '{"drawn": {"seed": 1, "edits": 20}}'
//   node synthesize.js FOLDER '{"listed": [["new-code", "add-route@Dev"], ["go-back"]]}'
//
// It writes the cloud assemblies FOLDER/0, FOLDER/1, … and prints what `tests/edits/src/history.rs` reads about them.

const crypto = require("crypto");
const fs = require("fs");
const path = require("path");
const cdk = require("aws-cdk-lib");
const { drawn, editOf, listed } = require("./commits");
const { Shop } = require("./stage");

// CDK's check of the templates changes none of them, and would take most of the time.
process.env.CDK_VALIDATION = "false";

const CONTEXT = {
  // `cdk init` writes these flags into `cdk.json`.
  ...require("aws-cdk-lib/recommended-feature-flags.json"),
  // The command line tool adds these.
  "aws:cdk:enable-path-metadata": true,
  "aws:cdk:enable-asset-metadata": true,
  "aws:cdk:version-reporting": true,
  "aws:cdk:disable-stack-trace": true,
};

const digest = (value) => crypto.createHash("sha256").update(JSON.stringify(value)).digest("hex");
const templateOf = (stack) => JSON.parse(fs.readFileSync(path.join(cdk.Stage.of(stack).outdir, stack.templateFile)));

/** Returns the stack and the logical id of the resource of a construct. */
function locate(construct) {
  const stack = cdk.Stack.of(construct);
  return [stack, stack.resolve(stack.getLogicalId(construct.node.defaultChild))];
}

function addressOf(construct) {
  const [stack, id] = locate(construct);
  return `${stack.stackName}.${id}`;
}

function describeStore(construct) {
  const [stack, id] = locate(construct);
  const { Properties: { Tags: _tags, ...properties } = {} } = templateOf(stack).Resources[id];
  return { address: addressOf(construct), properties };
}

/** Returns the addresses of the resources that are no stores, and whose delete may still lose data. */
function guardedIn(stack) {
  const types = ["AWS::Athena::WorkGroup", "AWS::CloudFormation::CustomResource", "Custom::Licence"];
  return Object.entries(templateOf(stack).Resources ?? {})
    .filter(([, resource]) => types.includes(resource.Type))
    .map(([id]) => `${stack.stackName}.${id}`);
}

function describeStage(shop) {
  const { state } = shop;
  return {
    digest: digest([...Object.values(shop.stacks), ...shop.linkedStacks].map((stack) => [stack.stackName, templateOf(stack)])),
    alias: addressOf(shop.alias),
    answer: `code ${state.code}, layer ${state.layer}, greeting ${state.greeting}`,
    hasPassword: state.hasPassword ?? false,
    api: addressOf(shop.api),
    apiStage: state.stageName,
    routes: state.routes,
    guarded: [...Object.values(shop.stacks), ...shop.linkedStacks].flatMap(guardedIn),
    stores: Object.fromEntries(Object.entries(shop.stores).map(([role, store]) => [role, describeStore(store)])),
  };
}

/** Returns the entries of a mapping file for the stacks that have another name. Their resources keep their order. */
function mappingOf(before, after) {
  const addresses = (stack) =>
    Object.entries(templateOf(stack).Resources)
      .filter(([, resource]) => resource.Type !== "AWS::CDK::Metadata")
      .map(([id]) => `${stack.stackName}.${id}`);
  return Object.entries(after.stacks)
    .filter(([role, stack]) => stack.stackName !== before.stacks[role].stackName)
    .flatMap(([role, stack]) => {
      const targets = addresses(stack);
      return addresses(before.stacks[role]).map((source, at) => [source, targets[at]]);
    });
}

/** Returns the addresses of the handlers that stay where they are, and get other variables. */
function handlersWithNewVariables(changed) {
  const isUpdated = ([before, after]) => before.state.greeting !== after.state.greeting && addressOf(before.handler) === addressOf(after.handler);
  return changed.filter(isUpdated).map(([, shop]) => addressOf(shop.handler));
}

/** Returns the part of a state that decides the logical ids and the stacks of constructs. */
const placesOf = (state) => Object.entries(state).filter(([field, value]) => value && /(Id|In|Stack|Wrapped|weak)$/.test(field)).sort();

const [folder, wanted] = [path.resolve(process.argv[2]), JSON.parse(process.argv[3])];
const history = wanted.listed ? listed(wanted.listed) : drawn(wanted.drawn.seed, wanted.drawn.edits, wanted.drawn.without);
const sources = path.join(folder, "sources");
fs.mkdirSync(sources, { recursive: true });
let earlier;
const commits = history.map(({ edits, states }, number) => {
  const app = new cdk.App({ outdir: path.join(folder, `${number}`), context: CONTEXT });
  const shops = Object.entries(states).map(([stage, state]) => new Shop(app, stage, state, sources));
  app.synth();
  const pairs = earlier?.map((before, at) => [before, shops[at]]) ?? [];
  const changed = pairs.filter(([before, after]) => digest(before.state) !== digest(after.state));
  const { alone, hint, follow } = edits.length === 1 ? editOf(edits[0]) : {};
  earlier = shops;
  return {
    edits,
    assembly: app.outdir,
    stages: Object.fromEntries(shops.map((shop) => [shop.stageName, describeStage(shop)])),
    renames: changed.some(([before, after]) => digest(placesOf(before.state)) !== digest(placesOf(after.state))),
    mapping: Object.fromEntries(changed.flatMap(([before, after]) => mappingOf(before, after))),
    alone: alone ? changed.map(([, shop]) => shop.stacks[alone].node.path) : [],
    hint,
    updatesConsumers: follow ?? false,
    hasSlowUpdates: edits.some((edit) => editOf(edit).slow),
    hotfixed: edits.some((edit) => editOf(edit).hotfix) ? handlersWithNewVariables(changed) : [],
    rotatesSecret: edits.some((edit) => editOf(edit).rotates),
    prunes: changed.some(([before, after]) => before.linkedStacks.length > after.linkedStacks.length),
  };
});
console.log(JSON.stringify(commits));

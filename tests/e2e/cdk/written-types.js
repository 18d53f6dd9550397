// Prints the resource types that the constructs of `aws-cdk-lib` above L1 write, one in each line.

const fs = require("node:fs");
const path = require("node:path");

const library = path.dirname(require.resolve("aws-cdk-lib/package.json"));
const files = fs.globSync("{aws-*,core,custom-resources,pipelines,triggers}/**/*.js", { cwd: library });
const moduleOf = (file) => file.split(path.sep)[0];
const read = (file) => fs.readFileSync(path.join(library, file), "utf8").replaceAll("\\\n", "");

const typeOfClass = new Map();
for (const file of files.filter((name) => name.endsWith(".generated.js"))) {
  for (const declaration of read(file).split("class Cfn").slice(1)) {
    const type = declaration.match(/CFN_RESOURCE_TYPE_NAME="([^"]+)"/)?.[1];
    if (type) typeOfClass.set(`${moduleOf(file)} Cfn${declaration.match(/\w+/)[0]}`, type);
  }
}

const types = new Set();
for (const file of files.filter((name) => !name.includes("generated"))) {
  const source = read(file);
  for (const [, variable, name] of source.matchAll(/new ?\(?(\w+)(?:\(\))?\)?\.(Cfn\w+)\)?\(/g)) {
    const required = source.match(new RegExp(`\\b${variable}=[^;]{0,60}?require\\("([^"]+)"\\)`))?.[1] ?? ".";
    types.add(typeOfClass.get(`${moduleOf(path.join(path.dirname(file), required))} ${name}`));
  }
}
// The transform of SAM turns its types into others.
types.delete("AWS::Serverless::Application");
types.delete(undefined);
console.log([...types].join("\n"));

// Gives recorded traffic to a judge: `node judge.js permissions|expressions FILE...`

import fs from "node:fs";
import readline from "node:readline";

const [name, ...files] = process.argv.slice(2);
const { KINDS, judge, plantFault } = await import(`./${name}.js`);

const entries = new Map();
for (const file of files) {
  for await (const line of readline.createInterface({ input: fs.createReadStream(file) })) {
    const entry = JSON.parse(line);
    if (KINDS.includes(entry.kind)) entries.set(entry.id, entry);
  }
}
const cases = [...entries.values()].filter((entry) => entry.kind === KINDS[0]);

if (!(await judge(plantFault(cases), entries))) {
  throw new Error(`the judge of ${name} has not found the fault that was planted`);
}

const findings = new Map();
for (const entry of cases) {
  const finding = await judge(entry, entries);
  if (finding && !findings.has(finding.about)) findings.set(finding.about, finding.detail);
}
for (const [about, detail] of findings) console.log(`${about}: ${detail}`);
console.log(`${cases.length} ${name} were judged, with ${findings.size} findings`);
process.exitCode = findings.size ? 1 : 0;

// Evaluates each expression of the state machines again, with the reference implementation of JSONata.
// Step Functions names the version 2.0.6, and adds `$parse` (Developer Guide, "Transforming data with JSONata").

import { isDeepStrictEqual } from "node:util";

import jsonata from "jsonata";

export const KINDS = ["expression"];

/** Returns a finding unless the expression has the value that the emulator has computed. */
export async function judge({ expression, variables, value }) {
  const compiled = jsonata(expression);
  compiled.registerFunction("parse", JSON.parse, "<s:x>");

  let text;
  try {
    text = JSON.stringify(await compiled.evaluate(undefined, variables));
  } catch (error) {
    return { about: expression, detail: `fails with ${error.code}, ${error.message}` };
  }

  if (text !== undefined && isDeepStrictEqual(JSON.parse(text), value)) return undefined;
  return { about: expression, detail: `is ${text}, but the emulator has ${JSON.stringify(value)}` };
}

/** Returns a case whose expression misspells a field of its input. */
export function plantFault(cases) {
  const entry = cases.find(({ expression }) => /^\$states\.\w+\.\w+$/.test(expression.trim()));
  return { ...entry, expression: `${entry.expression.trim()}s` };
}

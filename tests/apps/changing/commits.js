// Turns edits into commits. A commit is `{edits, states}`: the names of its edits, and the state of each stage after them.
// The name of an edit ends with `@Dev` or `@Prod` if it is made in that stage alone.

const { isDeepStrictEqual } = require("util");
const EDITS = require("./edits");
const { firstState } = require("./stage");

const STAGES = ["Dev", "Prod"];
/** How many edits a commit has at most. */
const SIZE = 8;

const firstCommit = () => ({ edits: [], states: Object.fromEntries(STAGES.map((stage) => [stage, firstState(stage)])) });
const emptyCommit = (history) => ({ edits: [], states: history.at(-1).states });
const editOf = (name) => EDITS[name.split("@")[0]];

/** Returns the commit with one more edit, or nothing if the edit does not fit, changes nothing or overwrites another one. */
function withEdit(history, commit, name) {
  const [edit, only] = [editOf(name), name.split("@")[1]];
  if (!edit) throw new Error(`there is no edit \`${name}\`; edits.js lists them`);
  if (commit.edits.length > 0 && (edit.solo || edit.first || editOf(commit.edits[0]).solo)) return undefined;
  const [before, earlier] = [history.at(-1).states, history.at(-2)?.states];
  const states = structuredClone(commit.states);
  let changes = false;
  for (const stage of only ? [only] : STAGES) {
    const [state, others] = [states[stage], { stage, before, earlier }];
    if (edit.when && !edit.when(state, others)) continue;
    edit.apply(state, others);
    for (const field of Object.keys({ ...state, ...commit.states[stage] })) {
      if (isDeepStrictEqual(state[field], commit.states[stage][field])) continue;
      if (!isDeepStrictEqual(commit.states[stage][field], before[stage][field])) return undefined;
      changes = true;
    }
  }
  return changes ? { edits: [...commit.edits, name], states } : undefined;
}

/** Returns the first commit, and one for each list of names. */
function listed(lists) {
  const history = [firstCommit()];
  for (const names of lists) {
    const add = (commit, name) => {
      const made = withEdit(history, commit, name);
      if (!made) throw new Error(`the edit \`${name}\` does not fit into commit ${history.length}`);
      return made;
    };
    history.push(names.reduce(add, emptyCommit(history)));
  }
  return history;
}

/** Returns the first commit, and further ones with `count` edits. All kinds are drawn once before any is drawn again. */
function drawn(seed, count, without = []) {
  const names = Object.keys(EDITS).filter((name) => !without.includes(name));
  let draws = 0;
  const below = (limit) => require("crypto").createHash("sha256").update(`${seed} ${draws++}`).digest().readUInt32BE() % limit;
  const shuffled = () => names.map((name) => [below(2 ** 30), name]).sort(([a], [b]) => a - b).map(([, name]) => name);
  const history = [firstCommit()];
  let deck = shuffled();
  for (let left = count; left > 0; ) {
    let commit = emptyCommit(history);
    const size = Math.min(left, SIZE - below(SIZE / 2));
    deck = deck.filter((name) => {
      if (commit.edits.length === size) return true;
      const only = !EDITS[name].everywhere && below(3) === 0 ? `@${STAGES[below(2)]}` : "";
      const made = withEdit(history, commit, name + only);
      commit = made ?? commit;
      return !made;
    });
    if (commit.edits.length === 0) deck = [...deck, ...shuffled().filter((name) => !deck.includes(name))];
    else history.push(commit);
    left -= commit.edits.length;
  }
  return history;
}

module.exports = { drawn, editOf, listed };

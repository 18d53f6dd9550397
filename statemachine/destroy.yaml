# What a destroy does, in the order of its steps; deploy.yaml says how to read it.
Comment: "Destroys stacks that cdkd deployed. Payloads: docs/reference/contracts.md."
steps:

- on error: Abort all
- Lock stacks: Finds the records, orders the stacks in levels, takes lock and fence of all or none; a dry run
    locks nothing
  call: save-state begin
  payload: {execution: $execution.Id, name: $execution.Name, input: $execution.Input, started: $started}
  Assign: {run: $response.run, stacks: $lockedStacksOfLevels, phase: destroy, summaries: [],
    error: null, causeLimit: $causeLimitFor($response.stacks), capacity: $capacityOfAccount}
  Output: {wait: $response.wait, recover: $response.recover, answer: "$exists($response.answer) ? $response.answer : null"}
  # `Abort all` needs a run and its stacks, and there are none yet.
  on error: {Assign: {stacks: [],
    run: {execution: $execution.Id, name: $execution.Name, operation: destroy, dryRun: false}}}
- Are the stacks locked?:
  like: Are the stacks locked?
  choose: {$run.dryRun: Plan destroy, $input.answer != null: Destroyed}    # a dry run neither waits nor recovers
# By the name of this state, `cdkdctl` knows that an installation has the dry run.
- Plan destroy: "Dry run: says what a destroy would delete, retain and be refused for. No lock, nothing recorded"
  call: resolve
  end: $response.answer
- Wait in line
- Recover stacks
- Did all recover?
- Prepare:
  like: Prepare
  Output: {moves: $exists($response.moves)}
- Is a move unfinished?: Its resource can be deleted in the right order only in its old stack
  choose: {$input.moves: Roll back moves, else: Destroy stacks}
- Roll back moves: Only the records change
  call: save-state move

- Destroy stacks: A stack is started as soon as all that need it are gone
  Items: $stacks
  ItemSelector: $turnToDestroy
  Assign: {stacks: $stacksAfterMap, summaries: "[$summaries, $states.result.row]"}
  steps:
  - on error: Abort stack
  - Any earlier stacks?: {like: "Any earlier stacks?", choose: {else: Resolve}}
  - Wait for earlier stacks
  - Are its consumers gone?: Otherwise the stack stays
    choose: {$input.go: Resolve, else: Not started}
  - Not started
  - Resolve: Plans the deletes, consumers before producers
    call: resolve
  - Scan references: Refuses to delete what another stack holds
    call: strong-ref-scan
  - Clean up: Deletes the resources; what the stack retains leaves only the record
    call: provision cleanUp
    until: Cleaned up?
  - Commit: Removes the record and unlocks the stack
    call: save-state commit
    payload: {run: $run, stack: $item.ref, turn: $turn}
    result: {ref: $response.stack, succeeded: true, row: $response.row}
  - Abort stack
  - Stack failed
  - Any stacks waiting?
  - Signal waiting stacks
  - Stack ended
- Any stacks not started?: A stack without a row was not
  choose: {$isLarge: {Assign: {phase: destroy}, Next: Next wave}, $count($notStarted) > 0: Unlock, else: Finish}

- Next wave
- Is there a wave?
- Wave:
  like: Wave
  steps:
  - Which phase?: Each has its own steps
    choose: {$phase = 'recover': Recover wave, else: Destroy wave}
  - Recover wave: {like: Stacks of a wave, steps of: Recover stacks}
  - Destroy wave: {like: Stacks of a wave, steps of: Destroy stacks}

- Unlock
- Finish
- Did every stack succeed?
- Destroyed: Every stack is gone
  Type: Succeed
  Output: $input.answer
- Abort all
- Explain error
- Destroy failed: {like: Run failed}

# What a destroy does, in the order of its steps; deploy.yaml says how to read it.
Comment: "Destroys stacks that cdkd deployed. Payloads: docs/contracts.md."
steps:

- on error: Abort all
- Lock stacks: Finds the records, orders the stacks in levels, takes lock and fence of all or none; a dry run
    locks nothing
  call: save-state begin
  payload: {execution: $execution.Id, name: $execution.Name, input: $execution.Input, started: $started}
  Assign: {run: $answer.run, stacks: $lockedStacksOfLevels, depth: $count($answer.levels), level: 0, rows: [],
    error: null, gone: [], causeLimit: $causeLimitFor($answer.stacks)}
  Output: {wait: $answer.wait, recover: $answer.recover}
  # `Abort all` needs a run and its stacks, and there are none yet.
  on error: {Assign: {stacks: [],
    run: {execution: $execution.Id, name: $execution.Name, operation: destroy, dryRun: false}}}
- May the run go on?:
  like: May the run go on?
  choose: {$run.dryRun: Plan destroy}    # a dry run neither waits nor recovers
# By the name of this state, `cdkdctl` knows that an installation has the dry run.
- Plan destroy: "Dry run: says what a destroy would delete, retain and be refused for. No lock, nothing recorded"
  call: resolve
  end: $answer.answer
- Wait in line
- Recover stacks
- Did all recover?
- Prepare

- Destroy level: Stacks of one level are independent; one is started if all that need it are gone
  Items: $stacksToDestroy
  Assign: {stacks: $stacksAfterMap, level: $level + 1, gone: "[$gone, $states.result.gone]", rows: "[$rows, $states.result.row]"}
  steps:
  - on error: Abort stack
  - Resolve: Plans the deletes, consumers before producers
    like: Resolve
  - Clean up: Deletes the resources; what the stack retains leaves only the record
    call: provision cleanUp
    until: Cleaned up?
  - Commit: Removes the record and unlocks the stack
    call: save-state commit
    end: {ref: $answer.stack, row: $answer.row, gone: $item.id}
  - Abort stack
  - Stack failed
- Another level?: Consumers first; a stack without a row was not started
  choose: {$level < $depth: Destroy level, $count($notStarted) > 0: Release, else: Finish}

- Release
- Finish
- Did every stack succeed?
- Destroyed: Every stack is gone
  Type: Succeed
  Output: $input.answer
- Abort all
- Explain error
- Destroy failed: {like: Run failed}

# What a deploy does, in the order of its steps. README.md explains fields and variables. A step that is only a name is
# in shared.yaml; a `$name` that no step assigns is in expressions.yaml. After a change: `cargo xtask state-machines`.
Comment: "Deploys the stacks of a cloud assembly without CloudFormation. Payloads: docs/contracts.md."
steps:

# Nothing is locked yet.
- on error: Explain error
- Read assembly: Opens and checks the assembly, and orders its stacks in levels
  call: read-assembly
  payload: {execution: $execution.Id, name: $execution.Name, input: $execution.Input}
  Assign: {run: $answer.run, stacks: $stacksOfLevels, depth: $count($answer.levels), level: 0, rows: [], error: null,
    publish: [], publishOnly: $answer.publishOnly, cloudFormationStacks: "[$answer.cloudFormationStacks]", published: 0, skipped: 0,
    applied: [], cleanedUp: []}
  Output: {notices: $answer.notices, warnings: $answer.warnings}
- Anything to deploy?: The assembly, or what the input selects of it, may be empty
  choose:
    $count($stacks) > 0: Rewrite templates
    $count($cloudFormationStacks) > 0 and $not($run.dryRun):
      {Assign: {finished: {outcome: unchanged, stacks: [], notices: $input.notices, warnings: $input.warnings, result: null}},
       Next: Delete from CloudFormation}
    else: Nothing to deploy
- Nothing to deploy: The notices say why
  end: {outcome: unchanged, stacks: [], notices: $input.notices, warnings: $input.warnings, result: null}
- Rewrite templates: Decides where assets go, redirects references to them, and lists what is to be published
  call: rewrite-template
  payload: {run: $run}
  Assign: {run: $answer.run, publish: "[$answer.publish]", stacks: $stacksAfterPublishing}
  Output: {notices: $answer.notices, warnings: $answer.warnings}
- What is to be done?: A dry run only plans, and the input may ask to publish only
  choose:
    $run.dryRun: Plan
    $count($publish) > 0: Publish assets
    $publishOnly: Published assets
    $count($cloudFormationStacks) > 0: Plan adoption
    else: Lock stacks
- Plan: "Dry run: says what a deploy would do. No lock, nothing recorded"
  call: resolve
  end: $answer.answer
- Publish assets: Brings files and container images of the assembly to their storage before anything is locked; an asset
    that cannot be published stops only the stacks that need it
  call: publish-assets
  payload: {run: $run, stacks: $publish, publishOnly: $publishOnly}
  Assign: {stacks: $stacksAfterPublishing,
    skipped: "$max([$skipped, $answer.skipped - $published])", published: $published + $answer.published}
  Output: {notices: $input.notices, warnings: $input.warnings, done: $answer.done}
- All published?: An invocation that ran out of time says so; the next goes on where it stood
  choose: {$not($input.done): Publish assets, $publishOnly: Published assets, else: Lock stacks}
- Published assets: The run was asked to publish and nothing else
  end: {outcome: published, stacks: $publishedRows, counts: {published: $published, skipped: $skipped},
    notices: $input.notices, warnings: $input.warnings, result: null}
- Plan adoption: Refuses stacks that cdkd cannot take over, before CloudFormation gives anything up
  call: resolve adopt
- Retain in CloudFormation: Before cdkd records the resources of adopted stacks, CloudFormation must not change or delete them
  call: adopt retain
  payload: {run: $run, stacks: $cloudFormationStacks}
  Output: $answer
- Retained?: An invocation that ran out of time says so; the next goes on where it stood
  choose: {$input.status = 'more': Retain in CloudFormation, else: Lock stacks}

# From here on stacks are locked.
- on error: Abort all
- Lock stacks: Takes lock and fence of every stack, or of none, and reads the records
  call: save-state begin
  payload: {run: $run, stacks: "[$stacks.ref]", started: $started}
  Assign: {stacks: $lockedStacks, causeLimit: $causeLimitFor($stacks), reviews: $answer.reviews = true}
  Output: {wait: $answer.wait, recover: $answer.recover}
- May the run go on?:
  like: May the run go on?
  choose: {$reviews: Review, $count($stacks) = 1: Deploy level}    # one stack alone is refused by its own `Resolve`
- Wait in line
- Recover stacks
- Did all recover?:
  like: Did all recover?
  choose: {$reviews: Review, $count($stacks) = 1: Deploy level}
- Review: Also refuses a plan that is outdated, not approved or loses data, and decides which resources move
  like: Prepare
  Output: {moves: $exists($answer.moves)}
- Anything to move?: Without moves, no record has changed so far
  choose: {$input.moves: Move resources, else: Deploy level}
- Move resources: Gives resources their new logical ids and stacks; only the records change
  call: resolve move
  Next: Deploy level
- Prepare

- Deploy level: Stacks of one level are independent; one is started if all that it needs is applied
  Items: $stacksToDeploy
  Assign: {stacks: $stacksAfterMap, level: $level + 1, applied: "[$applied, $states.result.applied]",
    cleanedUp: "[$cleanedUp, $states.result.cleanedUp]", rows: "[$rows, $states.result.row]"}
  steps:
  - on error: Abort apply
  - Resolve: Compares the template with the record and plans the steps
    like: Resolve
    Assign: {deletes: $answer.deletes, cleanUpLater: $answer.held}
    Output: $answer
  - Anything to change?: Creates and updates first, then deletes
    choose:
      $input.applies > 0: Apply
      $input.outcome = 'changes': Is anything left to delete?
      $input.outcome = 'unchanged': Does the run still use it?
  - Apply: Creates and updates resources; a failure is rolled back here
    call: provision apply
    until: Applied?
    Assign: {deletes: $answer.deletes}
  - Is anything left to delete?: Without deletes there is nothing between publishing and the end
    choose: {$cleanUpLater or $deletes > 0: Publish, else: Publish and commit}
  - Publish and commit: Makes outputs and exports visible, saves the record and unlocks the stack
    call: save-state commit
    payload: {run: $run, stack: $item.ref, cleaned: true}
    end: {ref: $answer.stack, applied: {id: $item.id, cleanUpLater: false}, row: $answer.row, cleanedUp: $item.id}
  - Publish: "Makes outputs and exports visible: from here on nothing is rolled back"
    call: save-state publish
  - Does the run still use it?: What other stacks of the run still import is deleted when they are through
    choose: {$cleanUpLater: Applied, $deletes > 0: Clean up at once, else: Commit at once}
  - Applied: Consumers may start; deletes and commit follow when they are through
    end: {ref: $item.ref, applied: {id: $item.id, rank: $item.rank, cleanUpLater: true}}

  - on error: Abort clean-up at once
  - Clean up at once: Deletes what the template no longer has
    call: provision cleanUp
    until: Cleaned up at once?
  - Commit at once: Saves the record and unlocks the stack; consumers may start
    call: save-state commit
    payload: {run: $run, stack: $item.ref, cleaned: true}
    end: {ref: $answer.stack, applied: {id: $item.id, cleanUpLater: false}, row: $answer.row, cleanedUp: $item.id}

  - Abort clean-up at once: {like: Abort stack}
  - Clean-up at once failed: "It is deployed: consumers may start; its deletes wait for the next run"
    like: Stack failed
    end: {applied: {id: $item.id, cleanUpLater: false}}
  - Abort apply: {like: Abort stack}
  - Apply failed: Stacks that need this one are not started
    like: Stack failed
- Another level?: Producers first; then what is held is cleaned up, consumers first
  choose:
    $level < $depth: Deploy level
    $count($applied[cleanUpLater]) > 0: {Assign: {rank: "$min($applied[cleanUpLater].rank)"}, Next: Clean up level}
    $count($notStarted) > 0: Release
    else: Finish

- Clean up level: Deletes wait for the next run if a stack that uses or needs this one is not through
  Items: $stacksToCleanUp
  Assign: {stacks: $stacksAfterMap, cleanedUp: "[$cleanedUp, $states.result.cleanedUp]", rows: "[$rows, $states.result.row]"}
  steps:
  - on error: Abort clean-up
  - May it be cleaned up?: What is held back stays on record
    choose: {$input.cleaned: {Assign: {item: $input}, Next: Clean up}, else: Commit}
    Assign: {item: $input}
  - Clean up: Scans for consumers again, then deletes
    call: provision cleanUp
    until: Cleaned up?
  - Commit: Saves the record and unlocks the stack
    call: save-state commit
    payload: {run: $run, stack: $item.ref, cleaned: $item.cleaned}
    end: {ref: $answer.stack, row: $answer.row, cleanedUp: "$item.cleaned ? [$item.id] : []"}
  - Abort clean-up: {like: Abort stack}
  - Clean-up failed: Deletes of the stacks that this one used wait for the next run
    like: Stack failed
- Another level to clean up?: A stack without a row was not started
  choose:
    $count($stillToCleanUp) > 0: {Assign: {rank: $min($stillToCleanUp.rank)}, Next: Clean up level}
    $count($notStarted) > 0: Release
    else: Finish

- Release
- Finish
- Did every stack succeed?:
  like: Did every stack succeed?
  choose:
    $count($cloudFormationStacks) > 0: {Assign: {finished: $input.answer}, Next: Delete from CloudFormation}
    else: Deployed
  Assign: {finished: $input.answer}
- Delete from CloudFormation: "Deletes the adopted stacks there, which retains their resources"
  call: adopt delete
  payload: {run: $run, stacks: $cloudFormationStacks}
  Output: $answer
  on error: {Next: Explain error}
- Deleted?: CloudFormation may need longer for it than an invocation may take
  choose: {$input.status = 'more': Delete from CloudFormation, else: Deployed}
- Deployed: Every stack is deployed or unchanged
  Type: Succeed
  Output: $finished
- Abort all
- Explain error
- Deploy failed: {like: Run failed}

# What deploy.yaml and destroy.yaml have in common. README.md explains the fields.

# What the states of a kind have, unless a step says otherwise.
defaults:
  Pass:
    Output: {}
    Next: below
  Task:
    Resource: arn:${Partition}:states:::lambda:invoke
    TimeoutSeconds: 900
    Output: {}
    Retry:
    # An earlier invocation of the function has not ended, Lambda has no capacity, or it reactivates a function that was idle for
    # weeks: that may take minutes.
    - {ErrorEquals: [EarlierInvocationAlive, Lambda.TooManyRequestsException, Lambda.CodeArtifactUserPendingException,
         Lambda.CodeArtifactUserDeletedException, Lambda.ResourceConflictException, Lambda.ResourceNotReadyException],
       IntervalSeconds: 1, BackoffRate: 1.5, MaxDelaySeconds: 30, MaxAttempts: 40}
    # AWS or the function failed for a moment.
    - {ErrorEquals: [Throttled, ServiceUnavailable, Lambda.ClientExecutionTimeoutException, Lambda.ServiceException,
         Lambda.AWSLambdaException, Lambda.SdkClientException, Lambda.Unknown, Runtime.ExitError, Runtime.OutOfMemory,
         Sandbox.Timedout, States.Timeout],
       IntervalSeconds: 1, BackoffRate: 2.0, MaxAttempts: 6, JitterStrategy: FULL}
    on error: {ErrorEquals: [States.ALL], Next: on error}
    Next: below
  # Outside of a Map, a call is about all stacks, and its error is the error of the run.
  Task of the run:
    payload: {run: $run, stacks: "[$stacks.ref]"}
    on error: {Assign: {error: $states.errorOutput}}
  # In a Map, a call is about one stack, and its error is the error of that stack: the others go on. The function answers
  # the stack with the digests of the documents that it has written.
  Task of a stack:
    payload: {run: $run, stack: $item.ref}
    Assign: {item: $withResponse($item)}
    on error: {Assign: {failure: $states.errorOutput}}
  # The Choice that `until` adds looks at the response.
  until:
    Output: $response
  # A step that says how a stack has ended.
  result:
    Next: Any stacks waiting?
  Map:
    MaxConcurrency: $stacksAtOnce
    Assign: {error: $firstErrorOfStacks}
    Output: {}
    on error: {ErrorEquals: [States.ALL], Assign: {error: $firstError}, Next: on error}
    Next: below

states:

# The Choice that `until` adds below a call, under the name that it gives.
- Done?: A slice ends near the function's time limit; then the next one goes on
  choose:
    $input.status = 'done': below
    $input.status = 'more': above
    $input.status = 'failed': {Assign: {failure: $input.error}, Next: on error}

# ---- The beginning of a run

- Are the stacks locked?: It waits for runs that came before it, and an earlier run may have left requests without an outcome
  choose: {$input.wait > 0: Wait in line, $input.recover: Recover stacks, else: Prepare}
- Wait in line: "The run holds no lock; the pauses grow with the time that it has waited"
  Type: Wait
  Seconds: $input.wait
  Output: {}
  Next: Lock stacks
- Recover stacks: What a run that died left under way is brought to its end first
  Items: $stacks
  Assign: {stacks: $stacksAfterMap}
  steps:
  - on error: Stack not recovered
  - Recover: Brings the calls of an earlier run to their end
    call: provision recover
    payload: {run: $run, stack: $input.ref}
    until: Recovered?
    Assign: {item: $withResponse($input)}
    Output: "$merge([$response, {'ref': $response.stack}])"    # for the next call
  - Stack recovered: Nothing of an earlier run is under way any more
    end: {ref: $item.ref}
  - Stack not recovered: The run ends when the other stacks are through
    end: {error: {Error: $failure.Error, Cause: $shortCause($failure)}}
- Did all recover?: "All or none: nothing new was touched so far"
  choose: {$error != null: Abort all, $isLarge: {Assign: {phase: recover}, Next: Next wave}, else: Prepare}

- Prepare: Refuses what consumers outside the run forbid, before anything is touched
  call: resolve prepare
  Assign: {run: $response.run}

# ---- The waves of a large run

- Next wave: Notes how the stacks of the last wave have ended, and returns those that have their turn next
  call: save-state wave
  payload: {run: $run, phase: $phase, results: "[$input.results]"}
  Assign: {run: $response.run, phase: $response.phase}
  Output: {items: "[$response.items]"}
  on error: {Assign: {error: $firstError}}
- Is there a wave?: Otherwise all stacks are through with this phase
  choose:
    $count($input.items) > 0: Wave
    $phase = 'recover' and $error != null: Abort all
    $phase = 'recover': Prepare
    else: Unlock
- Wave: An execution of its own, so that the history of this one stays short
  distributed: true
  given: [run, phase, causeLimit, atOnce, items]
  Items: "[{'run': $run, 'phase': $phase, 'causeLimit': $causeLimitFor($input.items), 'atOnce': $stacksAtOnce, 'items': $input.items}]"
  MaxConcurrency: 1
  Assign: {error: $firstErrorOfWave}
  Output: {results: "[$states.result.results]"}
  Next: Next wave
- Stacks of a wave: The same steps as in a small run
  Items: $items
  MaxConcurrency: $atOnce
  on error: null
  end: {results: "[$states.result]"}

# ---- One stack

- Any earlier stacks?: Only the stacks before it count, whatever the others do
  choose: {$count($input.after) > 0: {Assign: {item: $input}, Next: Wait for earlier stacks}}
  Assign: {item: $input}
- Wait for earlier stacks: No function runs meanwhile; the last stack before this one hands the token back
  call: save-state wait
  Resource: arn:${Partition}:states:::lambda:invoke.waitForTaskToken
  payload: {run: $run, stack: $item.ref, phase: $phase, after: $item.after, token: $states.context.Task.Token}
  # A stack may take 36 hours for a single resource. Each try looks again.
  TimeoutSeconds: 86400
  Assign: null
  Output: $states.result
- Not started: A stack before it has failed; `Unlock` unlocks it
  result: {ref: $item.ref, succeeded: false}
- Any stacks waiting?: All paths of a stack end here
  choose: {$count($item.followers) > 0: Signal waiting stacks, else: Stack ended}
- Signal waiting stacks: If they cannot be told, the whole run ends, because they would wait for ever
  call: save-state signal
  payload: {run: $run, stack: $item.ref, succeeded: $result.succeeded, turn: $turn}
  on error: null
  end: $result
- Stack ended: No other stack waits for it
  end: $result

- Abort stack: Saves what is true of the stack and unlocks it; the other stacks go on
  call: save-state abort
  payload: {run: $run, stack: $item.ref, error: $failure}
  Assign: {outcome: $response.outcome, failure: {Error: $response.error, Cause: $response.cause}}
  Catch: [{ErrorEquals: [States.ALL], Assign: {outcome: failed}, Next: below}]    # `failure` stays what it was
- Stack failed: Stacks that this one needs are not started
  result:
    ref: $item.ref
    succeeded: false
    row: {stack: $item.ref.stack, region: $item.ref.region, outcome: $outcome}
    error: {Error: $failure.Error, Cause: $shortCause($failure)}

# ---- The end of a run

- Unlock: Unlocks the stacks that were not started
  call: save-state release
  payload: {run: $run, stacks: "[$notStarted.ref]", which: notStarted}
  Catch: [{ErrorEquals: [States.ALL], Next: below}]    # something else has failed before
- Finish: Writes the result; its answer is the execution's, or what the execution fails with
  call: save-state finish
  payload: {run: $run, stacks: "[$stacks.ref]", rows: $summariesOfAllStacks, error: $error}
  Output: $response
  on error: {Assign: {error: $firstError}, Next: Explain error}
- Did every stack succeed?: One failed stack fails the run
  choose:
    $exists($input.error): {Assign: {error: {Error: $input.error, Cause: $input.cause}}, Next: fail}
    else: below
- Abort all: Saves what is true of every stack and unlocks them; harmless where nothing is held
  call: save-state abort
  payload: {run: $run, stacks: "[$stacks.ref]", error: $error}
  Assign: {error: {Error: $response.error, Cause: $response.cause}}
  Catch: [{ErrorEquals: [States.ALL], Next: below}]
  Next: fail
- Explain error: Brings an error that no `abort` has put into words into the documented form
  Assign: {error: {Error: $error.Error, Cause: $fullCause($error)}}
- Run failed: "`Error` is a code of docs/reference/errors, `Cause` the JSON {code, message, hint, details}"
  Type: Fail
  Error: $error.Error
  Cause: $error.Cause

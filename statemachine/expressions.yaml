# JSONata that the steps use by name: `$name`, or `$name(…)` if it has a parameter. An expression may use those above.
# The text is inserted as it stands: what becomes part of a longer expression needs parentheses of its own.

# ---- What a state works with

# The response of the function that the state calls.
response: $states.result.Payload
# What the state before gave as its output.
input: $states.input
execution: $states.context.Execution
# When the execution was started, in milliseconds since 1970.
started: $toMillis($states.context.Execution.StartTime)

# Whether a deploy waits for its stacks if other runs have them.
waitsInLine: ($type($execution.Input.options.lockWaitSeconds) = 'number' and $execution.Input.options.lockWaitSeconds != 0
  and $not($execution.Input.options.publishOnly = true or $execution.Input.options.dryRun = true))
# Whether `read-assembly` has written the same document as before.
isSameSelection: ($lookup($response.run.documents, 'assembly.json') = $lookup($run.documents, 'assembly.json'))

# ---- Stacks

# Whether a document has the stacks of the run. `$stacks` is empty then, and the stacks get their turns in waves.
isLarge: $exists($run.documents.roster)
# The run, after a function that returns it only if it has written that document.
runAfterwards: "($exists($response.run) ? $response.run : $run)"

# How many stacks the account has room for at once.
capacityOfAccount: $min([40, $response.capacity])
# How many stacks a Map works on at once. The input of a deploy or a destroy may lower the number.
stacksAtOnce: |
  $min($filter([$capacity, $execution.Input.options.stackConcurrency, $execution.Input.stackConcurrency],
    function($limit) { $type($limit) = 'number' and $limit >= 1 }))

# An object in which each {stack, region, …} of the list is found by the id of its stack.
byId($list): |
  $merge([$map($list, function($one) { {$one.stack & '/' & $one.region: $one} })])

# The stacks of all levels of the response, as one list. Each comes after those that have their turn before it.
stacksOfLevels: |
  [$reduce($response.levels, function($all, $of) {
    $append($all, $map($of, function($stack) {
      {'id': $stack.stack & '/' & $stack.region, 'ref': {'stack': $stack.stack, 'region': $stack.region},
       'needs': $stack.needs}
    }))
  }, [])]

# The stacks of a list, each with what `$news` has of it: objects with the `ref` that functions get from now on.
updated($news): |
  $updates := $merge([$map($news, function($new) {
    $exists($new.ref) ? {$new.ref.stack & '/' & $new.ref.region: $new} : {}
  })]);
  $update := function($stack) { $merge([$stack, $lookup($updates, $stack.id)]) };
# In a deploy: the stacks, with their locks and their order in the clean-up.
lockedStacks: ( $updated($response.stacks) [$map($stacks, $update)] )
# In a destroy: the stacks that `begin` has found, with their locks.
lockedStacksOfLevels: ( $updated($response.stacks) [$map($stacksOfLevels, $update)] )
# The stacks. Those with assets that cannot be published have a document that says why.
stacksAfterPublishing: "( $updated($response.stacks.{'ref': $}) [$map($stacks, $update)] )"
# At the end of a Map: the stacks, with the documents that its steps have written about them.
stacksAfterMap: "( $updated($states.result.{'ref': ref}) [$map($stacks, $update)] )"
# In a Map: a stack, with its `ref` replaced by the one in the response of the function.
withResponse($stack): "$merge([$stack, {'ref': $response.stack}])"

# Whether it is worth a step to look for changes before the stacks are locked. A new asset nearly always is one.
mayAllBeUnchanged: ($count($stacks) > 1 or $isLarge) and $published = 0 and $count($cloudFormationStacks) = 0
  and $not($waitsInLine)
# After `prepare`: the stacks, of which none needs an unchanged one.
stacksAfterPreparing: |
  [$map($stacks, function($stack) {
    ( $needs := $lookup($merge([{}, $response.needs]), $stack.id);
      $exists($needs) ? $merge([$stack, {'needs': $needs}]) : $stack )
  })]
# After `prepare`: the ids of the unchanged stacks.
idsOfUnchanged: "[$response.unchanged.(stack & '/' & region)]"

# ---- Turns: in a Map, a stack waits for those in its `after`, and its `followers` wait for it

mapped: $states.context.Map.Item.Value
# In a deploy, a stack waits for those that it needs. In a destroy, they wait for it.
needing: "([$stacks[$mapped.id in needs].id])"
turnToDeploy: |
  {'id': $mapped.id, 'ref': $mapped.ref, 'after': [$mapped.needs], 'followers': [$needing[$not($ in $applied)]],
   'early': $mapped.id in $early}
# Whether new stacks may create resources before their turn. A failed producer has to wait for them, which it cannot across waves.
mayStartEarly: ($not($isLarge) and $stacksAtOnce > 1 and $not($execution.Input.noEarlyCreates = true))
turnToDestroy: "{'id': $mapped.id, 'ref': $mapped.ref, 'after': $needing, 'followers': [$mapped.needs]}"
# What a function needs to wake the followers of the stack.
turn: "{'phase': $phase, 'followers': $item.followers}"
# Whether the alarms have yet to be watched, and whether a run that watches them has failed, so that it may delete nothing.
mustWatch: ($watches and $until = null)
holdsBack: ($watches and $error != null)
# After an alarm: the stacks that are staged or were interrupted. Each is restored after those that it needs.
stacksToRestore: "[$stacks[id in $held and $not($exists($lookup(ref.documents, 'undone.json')))]]"
idsToUndo: "($map($stacksToRestore, function($stack) { $stack.id }))"
turnToRestore: |
  ( $ids := [$idsToUndo];
    {'id': $mapped.id, 'ref': $mapped.ref, 'after': [$mapped.needs[$ in $ids]], 'followers': [$needing[$ in $ids]]} )
# Then each deletes its new resources after those that need it. `isNeeded` says that one of these has failed.
stacksToUndo: "[$reverse($stacksToRestore)]"
heldAfterUndo: "( $ids := [$idsToUndo]; [$held[$not($ in $ids)], $states.result.held] )"
turnToUndo: |
  {'id': $mapped.id, 'ref': $mapped.ref, 'after': ( $ids := [$idsToUndo]; [$needing[$ in $ids]] ),
   'followers': [$mapped.needs[$ in $held]],
   'isNeeded': $count($summaries[outcome = 'failed' and (stack & '/' & region) in $needing]) > 0}
# In the clean-up: whether a stack was staged and is published, and its proxy stack has yet to follow.
isJustPublished: |
  ( $exists($lookup($input.ref.documents, 'staged.json')) and $not($exists($lookup($input.ref.documents, 'undone.json')))
    and $not($exists($input.isProxyPublished)) )
# The stacks whose clean-up had to wait, each after those that use it.
stacksToCleanUp: "[$sort($stacks[id in $held], function($one, $other) { $one.rank > $other.rank })]"
# `cleaned` says whether nothing has ruled the clean-up out so far: every stack that needs this one is applied, and every stack
# that uses it is cleaned up, or is about to be.
turnToCleanUp: |
  {'id': $mapped.id, 'ref': $mapped.ref, 'after': [$held[$ in $mapped.users]],
   'followers': [$stacks[id in $held and $mapped.id in users].id],
   'cleaned': $not($holdsBack) and $count($needing[$not($ in $applied)]) = 0
     and $count($mapped.users[$not($ in $cleanedUp or $ in $held)]) = 0}

# ---- Rows: how a stack ended, {stack, region, outcome, …}

publishedRows: |
  [$map($stacks, function($stack) { $merge([$stack.ref, {'outcome': 'published'}]) })]
# The stacks that have no row.
notStarted: |
  ( $ended := $merge([$map($summaries, function($row) { {$row.stack & '/' & $row.region: true} })]);
    $stacks[$not($exists($lookup($ended, id)))] )
# A row for each stack, in the order of the levels.
summariesOfAllStacks: |
  ( $ended := $byId($summaries);
    [$map($stacks, function($stack) {
      ( $row := $lookup($ended, $stack.id);
        $exists($row) ? $row : {'stack': $stack.ref.stack, 'region': $stack.ref.region, 'outcome': 'notStarted'} )
    })] )

# ---- Errors: {Error, Cause}

# The run fails with its first error: an earlier one, or else the one that was caught here.
firstError: "$error != null ? $error : $states.errorOutput"
# The same at the end of a Map, where it is the error of a stack.
firstErrorOfStacks: "$error != null ? $error : $count($states.result.error) > 0 ? [$states.result.error][0] : null"
# The same at the end of a wave.
firstErrorOfWave: |
  $error != null ? $error : $count($states.result.results.error) > 0 ? [$states.result.results.error][0] : null

# How many characters the cause of one stack may have, so that those of all stacks in the list fit into one payload.
causeLimitFor($list): $min([30000, $floor(80000 / $max([1, $count($list)]))])

# The beginning of the two below. It sets `$explained` to the cause as docs/reference/errors describes it, the JSON of
# {code, message, hint, details}: functions fail with that, Lambda may wrap it, and for errors of AWS it is made here.
explain($caught): |
  $cause := $exists($caught.Cause) ? $caught.Cause : '';
  $message := $substring($cause, 0, 1) = '{' and $contains($cause, '"errorMessage"')
    ? $parse($cause).errorMessage : $cause;
  $explained := $substring($message, 0, 8) = '{"code":' ? $message
    : $string({'code': $caught.Error, 'message': $message, 'hint': null, 'details': {}});
# The cause in full.
fullCause($caught): ( $explain($caught) $explained )
# The cause without details and with its message cut, if it is longer than `$causeLimit`.
shortCause($caught): |
  ( $explain($caught)
    $length($explained) <= $causeLimit ? $explained : (
      $whole := $parse($explained);
      $string({'code': $whole.code, 'message': $substring($whole.message, 0, $floor($causeLimit / 2)),
        'hint': $type($whole.hint) = 'string' ? $substring($whole.hint, 0, $floor($causeLimit / 4)) : null,
        'details': {}})
    ) )

# JSONata that the steps use by name: `$name`, or `$name(…)` if it has a parameter. An expression may use those above.
# The text is inserted as it stands: what becomes part of a longer expression needs parentheses of its own.

# ---- What a state works with

# What the function that the state calls has answered.
answer: $states.result.Payload
# What the state before gave as its output.
input: $states.input
execution: $states.context.Execution
# When the execution was started, in milliseconds since 1970.
started: $toMillis($states.context.Execution.StartTime)

# ---- Stacks

# How many stacks a Map works on at once. The input of a deploy or a destroy may lower the number.
stacksAtOnce: |
  $min($filter([40, $execution.Input.options.stackConcurrency, $execution.Input.stackConcurrency],
    function($limit) { $type($limit) = 'number' and $limit >= 1 }))

# An object in which each {stack, region, …} of the list is found by the id of its stack.
byId($list): |
  $merge([$map($list, function($one) { {$one.stack & '/' & $one.region: $one} })])

# The stacks of all levels of the answer, as one list.
stacksOfLevels: |
  [$reduce($answer.levels, function($all, $of, $index) {
    $append($all, $map($of, function($stack) {
      {'id': $stack.stack & '/' & $stack.region, 'ref': {'stack': $stack.stack, 'region': $stack.region},
       'level': $index, 'needs': $stack.needs}
    }))
  }, [])]

# The stacks of a list, each with what `$news` has of it: objects with the `ref` that functions get from now on.
updated($news): |
  $updates := $merge([$map($news, function($new) {
    $exists($new.ref) ? {$new.ref.stack & '/' & $new.ref.region: $new} : {}
  })]);
  $update := function($stack) { $merge([$stack, $lookup($updates, $stack.id)]) };
# In a deploy: the stacks, with their locks and their order in the clean-up.
lockedStacks: ( $updated($answer.stacks) [$map($stacks, $update)] )
# In a destroy: the stacks that `begin` has found, with their locks.
lockedStacksOfLevels: ( $updated($answer.stacks) [$map($stacksOfLevels, $update)] )
# The stacks. Those with assets that cannot be published have a document that says why.
stacksAfterPublishing: "( $updated($answer.stacks.{'ref': $}) [$map($stacks, $update)] )"
# At the end of a Map: the stacks, with the documents that its steps have written about them.
stacksAfterMap: "( $updated($states.result.{'ref': ref}) [$map($stacks, $update)] )"
# In a Map: a stack, as the function that was called for it has answered it.
answered($stack): "$merge([$stack, {'ref': $answer.stack}])"

# The stacks of this level for which every stack that they need is applied.
stacksToDeploy: |
  ( $done := $merge([$map($applied, function($one) { {$one.id: true} })]);
    [$filter($stacks[level = $level], function($stack) {
      $count($stack.needs[$not($exists($lookup($done, $)))]) = 0
    })] )
# The stacks of this level for which every stack that needs them is gone.
stacksToDestroy: |
  ( $needed := $stacks[$not(id in $gone)].needs; [$stacks[level = $level and $not(id in $needed)]] )
# The stacks of this rank whose clean-up had to wait. `cleaned` says whether it may happen now: every stack that needs
# this one is applied, and every stack that uses it is cleaned up.
stacksToCleanUp: |
  ( $waiting := $stacks[$not(id in $applied.id)].needs;
    $later := $applied[cleanUpLater and rank = $rank].id;
    [$map($stacks[id in $later], function($stack) {
      $merge([$stack, {'cleaned': $not($stack.id in $waiting) and $count($stack.users[$not($ in $cleanedUp)]) = 0}])
    })] )
# The stacks of higher ranks whose clean-up had to wait.
stillToCleanUp: $applied[cleanUpLater and rank > $rank]

# ---- Rows: how a stack ended, {stack, region, outcome, …}

publishedRows: |
  [$map($stacks, function($stack) { $merge([$stack.ref, {'outcome': 'published'}]) })]
# The stacks that have no row.
notStarted: |
  ( $ended := $merge([$map($rows, function($row) { {$row.stack & '/' & $row.region: true} })]);
    $stacks[$not($exists($lookup($ended, id)))] )
# A row for each stack, in the order of the levels.
rowsOfAllStacks: |
  ( $ended := $byId($rows);
    [$map($stacks, function($stack) {
      ( $row := $lookup($ended, $stack.id);
        $exists($row) ? $row : {'stack': $stack.ref.stack, 'region': $stack.ref.region, 'outcome': 'notStarted'} )
    })] )

# ---- Errors: {Error, Cause}

# The run fails with its first error: an earlier one, or else the one that was caught here.
firstError: "$error != null ? $error : $states.errorOutput"
# The same at the end of a Map, where it is the error of a stack.
firstErrorOfStacks: "$error != null ? $error : $count($states.result.error) > 0 ? [$states.result.error][0] : null"

# How many characters the cause of one stack may have, so that those of all stacks in the list fit into one payload.
causeLimitFor($list): $min([30000, $floor(80000 / $count($list))])

# The beginning of the two below. It sets `$explained` to the cause as docs/errors describes it, the JSON of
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

# What a search for secrets does, in the order of its steps; README.md says how to read it.
Comment: "Finds secrets in plain text in what cdkd has stored, and removes them. Payloads: docs/reference/contracts.md."
steps:

- on error: Explain error
- List: Lists what is stored, leaves out what was clean and has not changed, and divides the rest into batches
  call: scrub list
  payload: {execution: $execution.Id, name: $execution.Name, input: $execution.Input}
  Assign: {run: $response.run}
  Output: {batches: "[$response.batches]"}
- Examine batches: Each batch has an execution of its own, so that the number of stacks has no limit
  distributed: true
  Items: $input.batches
  MaxConcurrency: 20
  Assign: {error: null}
  on error: {Assign: {error: $states.errorOutput}}
  steps:
  - on error: Batch not examined
  - Examine: Searches the stacks of the batch, and removes the secrets
    call: scrub examine
    payload: {run: $input.run, batch: $input.batch, digest: $input.digest}
    until: Examined?
  - Batch examined: The function has written what it has found
    end: {}
  - Batch not examined: The report names its stacks; the other batches go on
    end: {}
- Finish search: Writes the report, and remembers which stacks were clean
  call: scrub finish
  payload: {run: $run}
  Output: $response
- Is there an answer?: The search fails if stacks could not be examined, or if its input says so
  choose:
    $exists($input.error): {Assign: {error: {Error: $input.error, Cause: $input.cause}}, Next: fail}
    else: below
- Searched: Everything was examined
  Type: Succeed
  Output: $input.answer
- Explain error
- Search failed: {like: Run failed}

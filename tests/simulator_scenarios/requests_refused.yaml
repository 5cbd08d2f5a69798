scenario: requests_refused
story: >
  A viewer makes a request that she is not allowed to, and an unknown identity tries repeatedly.
  Each of the viewer's requests is audited by name. For unknown identities the first is recorded
  immediately and the rest as a count, so that an outsider cannot flood the audit log.
run_for: 620s
events:
  - {at: 0s, do: {refused_request: {by: anna}}}
  - {at: 1s, do: {refused_request: {by: mallory, stranger: true}}}
  - {at: 2s, do: {refused_request: {by: mallory, stranger: true}}}
  - {at: 3s, do: {refused_request: {by: mallory, stranger: true}}}
expect: [stays, writable, rule 423, says anna asked for, "says an unknown identity was refused: mallory",
  says unknown identities were refused 2 times]

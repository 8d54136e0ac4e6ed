# golangci-lint's own defaults plus what catches real mistakes in a system of daemons. A linter that
# argues about taste is not here. test/longlines limits the length of new lines.
version: "2"

run:
  timeout: 60m

linters:
  default: none
  enable:
    - bodyclose # a response left open is a leaked connection
    - copyloopvar
    - durationcheck
    - errcheck
    - errname
    - errorlint # wrapped errors are compared with errors.Is and errors.As
    - fatcontext
    - forbidigo
    - gocritic
    - govet
    - ineffassign
    - intrange
    - makezero
    - misspell
    - modernize
    - nilerr
    - nilnesserr
    - noctx # what can block takes a context
    - nolintlint
    - perfsprint
    - predeclared
    - reassign
    - revive
    - rowserrcheck
    - sloglint
    - staticcheck
    - unconvert
    - unparam
    - unused
    - usestdlibvars
    - usetesting
    - wastedassign
    - whitespace
  settings:
    errcheck:
      exclude-functions: # the first error stays, and Flush returns it
        - (*bufio.Writer).Write
        - (*bufio.Writer).WriteByte
        - (*bufio.Writer).WriteString
        - (*bufio.Writer).WriteRune
    forbidigo:
      analyze-types: true
      forbid:
        - pattern: ^time\.Sleep$
          msg: wait for the event; where time itself is the subject use a timer that ends with the context
        - pattern: ^log\.(Print|Fatal|Panic).*$
          pkg: ^log$
          msg: log with slog
        - pattern: ^os\.Exit$
          msg: only main ends the process
    gocritic:
      disabled-checks:
        - ifElseChain
        - singleCaseSwitch
    govet:
      enable:
        - nilness
        - unusedwrite
        - waitgroup
    nolintlint:
      require-explanation: true
      require-specific: true
    perfsprint:
      strconcat: false
      error-format: false
    revive:
      rules:
        - name: blank-imports
        - name: context-as-argument
        - name: context-keys-type
        - name: dot-imports
        - name: duplicated-imports
        - name: error-naming
        - name: error-return
        - name: error-strings
        - name: exported
          arguments: [disableStutteringCheck, disableChecksOnConstants, disableChecksOnVariables]
        - name: increment-decrement
        - name: indent-error-flow
        - name: package-comments
        - name: range
        - name: receiver-naming
        - name: superfluous-else
        - name: time-naming
        - name: unreachable-code
        - name: var-declaration
    sloglint:
      no-mixed-args: true
      key-naming-case: snake
      static-msg: true
    staticcheck:
      checks: [all, -ST1000, -ST1003, -QF1008]
  exclusions:
    generated: strict
    presets: [std-error-handling] # closing what was read, printing to a terminal
    rules:
      - path: ^(cmd/|test/)
        linters: [forbidigo]
        text: only main ends the process
      - path: ^test/
        linters: [forbidigo]
        text: (log with slog|wait for the event)
      - path: (_test\.go$|/apitest/)
        linters: [errcheck, misspell, noctx, unparam]
      - path: _test\.go$
        linters: [revive]
        text: dot-imports
        source: /apitest"$
      # Under testing/synctest a sleep is how a test says that time passes, and TestMain is a main.
      - path: _test\.go$
        linters: [forbidigo]
        text: (wait for the event|only main ends the process)

formatters:
  enable: [gofmt, goimports]
  settings:
    goimports:
      local-prefixes: [github.com/cuemby/warren]
  exclusions:
    generated: strict

issues:
  max-issues-per-linter: 0
  max-same-issues: 0

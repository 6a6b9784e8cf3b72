version: "2"
linters:
  default: standard # errcheck, govet, ineffassign, staticcheck, unused
  enable:
    - bodyclose
    - copyloopvar
    - errorlint
    - forbidigo
    - misspell
    - nilerr
    - unconvert
    - unparam
    - usestdlibvars
  settings:
    errorlint:
      # goleveldb's errors are compared with == by its users, and so by its own
      # conventions; errors.Is is used wherever wrapping is possible.
      comparison: false
    forbidigo:
      forbid:
        - pattern: ^filepath\.Abs$
          msg: it resolves ".." against $PWD as text; use datadir.Abs or textfile.Absolute
    errcheck:
      exclude-functions:
        - fmt.Fprintf
        - fmt.Fprintln
        - fmt.Fprint
  exclusions:
    rules:
      - path: _test\.go
        linters: [errcheck, unparam, bodyclose]
formatters:
  enable:
    - gofmt

version: v2
modules:
  - path: .
lint:
  use:
    - STANDARD
  # Released under these names.
  ignore_only:
    RPC_REQUEST_RESPONSE_UNIQUE: [meridian/geo/v1/audit.proto, meridian/internal/v1/audit.proto]
    RPC_REQUEST_STANDARD_NAME: [meridian/internal/v1/audit.proto]
breaking:
  use:
    - FILE

"""What the HTTP APIs share: typed routes, the listener, limits, tokens, errors and the OpenAPI generator.

An API is built from these parts. `ordinal/web/ledger_api/run_ledger.py` shows how they fit together.

    Route                 A method, a path, a role and a handler, whose annotations validate the input
    create_application    Routing and JSON errors
    TokenGuard            Serves the routes that have a role: permissions, and the limits of each token
    add_open_routes       Serves the routes that have the role ANYONE
    Defences              The checks of Host and Origin, the security headers, and the limit on wrong tokens
    Trail                 Logs the addresses, changes and refusals of each token
    HttpListener          The connection limit, TLS and header limits
    build_openapi         The OpenAPI document of a list of routes
    QueryRunner           Reads the log in a child process

An error code has the same HTTP status in every API.
"""

"""The errors of the monitor's HTTP port. They have the same form as those of the ledger API."""

from aiohttp import web
from aiohttp.typedefs import Handler

from ordinal.exchange.telemetry.log import logger
from ordinal.gateway.http.errors import ApiError
from ordinal.gateway.http.listener import error_response

log = logger()

HTTP_STATUSES = {
    "invalid_request": 400,
    "unauthorized": 401,
    "forbidden": 403,
    "forbidden_host": 403,
    "forbidden_origin": 403,
    "market_data_disabled": 404,
    "not_found": 404,
    "unknown_symbol": 404,
    "overloaded": 429,
    "internal_error": 500,
    "not_ready": 503,
    "query_timeout": 504,
}
"""The HTTP status of each code in the OpenAPI document. Any other code has the same status as in the ledger API."""


@web.middleware
async def send_errors(request: web.Request, handler: Handler) -> web.StreamResponse:
    """Convert every exception of a handler to a JSON error response."""
    try:
        return await handler(request)
    except ApiError as error:
        return error_response(error, HTTP_STATUSES.get(error.code))
    except web.HTTPMethodNotAllowed as error:
        response = error_response(ApiError("method_not_allowed", f"allowed methods: {error.headers['Allow']}"))
        response.headers["Allow"] = error.headers["Allow"]
        return response
    except web.HTTPNotFound:
        return error_response(ApiError("not_found", "no such path; GET /api/v1/openapi.json lists the public paths"))
    except web.HTTPException:
        raise
    except Exception:
        log.exception("HTTP request failed", path=request.path)
        return error_response(ApiError("internal_error", "the request failed; see the log of the venue"))

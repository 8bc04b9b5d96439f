"""Stand in for Lambda's Python runtime: `python -P plain_runtime.py MARK`.

Each line of standard input is an invocation. Its answer is a line that begins with MARK, among the
lines of the function's log. An empty answer ends the initialisation.
"""

import importlib
import json
import os
import sys
import traceback
from types import SimpleNamespace


def main(mark: str) -> None:
    # The zip has compiled code only for Linux on x86_64. So this package comes from the host.
    code = os.environ["LAMBDA_TASK_ROOT"]
    sys.path.remove(code)
    importlib.import_module("cryptography")
    sys.path.insert(0, code)

    module, _, name = os.environ["_HANDLER"].rpartition(".")
    handler = getattr(importlib.import_module(module), name)
    print(mark, flush=True)
    for line in sys.stdin:
        request_id, payload = json.loads(line)
        try:
            context = SimpleNamespace(aws_request_id=request_id)
            answer = json.dumps(handler(json.loads(payload), context))
        except Exception as error:
            traceback.print_exc()
            failure = {
                "errorMessage": str(error),
                "errorType": type(error).__name__,
                "requestId": request_id,
                "stackTrace": traceback.format_tb(error.__traceback__),
            }
            answer = json.dumps(failure)
        print(mark + answer, flush=True)


if __name__ == "__main__":
    main(sys.argv[1])

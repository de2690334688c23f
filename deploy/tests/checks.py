"""Runs test functions and prints one line for each, named by the first line of its docstring."""
import os
import sys
import time
import traceback


class NotAllowed(Exception):
    """The reason why a test cannot run on this host."""


def check(client, *tests):
    """Runs all tests and exits, with status 0 if none failed."""
    failed = False
    for test in tests:
        what, started = test.__doc__.splitlines()[0].rstrip("."), time.monotonic()
        try:
            test()
            print(f"ok   {client}: {what} ({time.monotonic() - started:.1f} s)", flush=True)
        except NotAllowed as why:
            print(f"skip {client}: {what}: {why}", flush=True)
        except Exception as error:
            failed = True
            print(f"FAIL {client}: {what}: {type(error).__name__} {str(error)[-600:]}".replace("\n", " "), flush=True)
            traceback.print_exc()
    sys.stdout.flush()
    os._exit(failed)

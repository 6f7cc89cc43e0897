"""A pytest plugin that measures the coverage of each test, and then runs each mutant in a forked process."""

import gc
import math
import os
import resource
import shutil
import signal
import time
import traceback
from collections import Counter, defaultdict
from collections.abc import Callable
from contextlib import redirect_stdout
from ctypes import c_int
from io import StringIO
from multiprocessing.sharedctypes import RawValue
from pathlib import Path

import pytest
from coverage import Coverage

from tests.mutation.mutants import Mutant

MEMORY_BYTES = 16 << 30
"""The address space of a mutant's process. wasmtime reserves several gigabytes."""
_SURVIVED, _KILLED, _BROKEN = 0, 1, 2


class Runner:
    """Runs all tests once under `coverage`, and calls `then` if they pass.

    A mutant survives if no test has failed after `limit_s` seconds of CPU time. The test in progress is completed.
    """

    def __init__(self, coverage: Coverage, scratch: Path, limit_s: float, then: Callable[[Runner], None]) -> None:
        self._coverage = coverage
        self._scratch = scratch
        self._limit_s = limit_s
        self._then = then
        self._items: dict[str, pytest.Item] = {}
        self._duration_s: dict[str, float] = {}
        self._spent_s: defaultdict[str, float] = defaultdict(float)
        self._kills: Counter[str] = Counter()
        self._killers: defaultdict[tuple[Path, str], set[str]] = defaultdict(set)
        self._tests_by_line: dict[Path, dict[int, list[str]]] = {}
        self._is_child = False

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_protocol(self, item: pytest.Item):
        if self._is_child:
            return (yield)
        self._items[item.nodeid] = item
        self._coverage.switch_context(item.nodeid)
        start = time.process_time()
        with redirect_stdout(StringIO()):  # a venue's log would bury the results
            result = yield
        self._duration_s[item.nodeid] = time.process_time() - start
        return result

    @pytest.hookimpl(wrapper=True)
    def pytest_runtestloop(self, session: pytest.Session):
        result = yield
        self._coverage.stop()
        if not session.testsfailed:
            gc.freeze()
            self._then(self)
        return result

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_makereport(self, call: pytest.CallInfo) -> None:
        if self._is_child and call.excinfo and not call.excinfo.errisinstance(pytest.skip.Exception):
            os._exit(_KILLED)

    def check_without_mutant(self) -> None:
        """Raise AssertionError if a test fails in a forked process, where it would seem to kill every mutant."""
        tests = list(reversed(self._items))
        code, index = self._fork(lambda: None, tests, math.inf)
        assert code == _SURVIVED, f"{tests[index]} fails without a mutant"

    def run_mutant(self, mutant: Mutant) -> tuple[str, str]:
        """Return `killed`, `hung`, `unsure`, `survived` or `unreached`, and the test that failed or hung."""
        tests = self._select_tests(mutant)
        if not tests:
            return "unreached", ""
        code, index = self._fork(mutant.apply, tests, self._limit_s)
        if code == _SURVIVED:
            return "survived", ""
        # On a busy machine, a test can miss a deadline without any mutant.
        code_without_mutant, _ = self._fork(lambda: None, [tests[index]], math.inf)
        if code_without_mutant != _SURVIVED:
            return "unsure", tests[index]
        for test in tests[: index + 1]:
            self._spent_s[test] += self._duration_s[test]
        killer = tests[index]
        self._kills[killer] += 1
        self._killers[mutant.path, mutant.function].add(killer)
        return "killed" if code == _KILLED else "hung", killer

    def _select_tests(self, mutant: Mutant) -> list[str]:
        """Return the tests that reach a mutant: first those that killed others in its function, by time per kill."""
        if mutant.path not in self._tests_by_line:
            self._tests_by_line[mutant.path] = self._coverage.get_data().contexts_by_lineno(str(mutant.path.resolve()))
        by_line, killers = self._tests_by_line[mutant.path], self._killers[mutant.path, mutant.function]
        tests = {test for line in mutant.lines for test in by_line.get(line, ()) if test}

        def rank(test: str) -> tuple[bool, float]:
            if test in killers:
                return False, self._duration_s[test]
            return True, (self._spent_s[test] + self._duration_s[test]) / (self._kills[test] + 1)

        return sorted(tests, key=rank)

    def _fork(self, mutate: Callable[[], None], tests: list[str], limit_s: float) -> tuple[int, int]:
        """Return the exit code of a process that runs the tests until one fails, and the index of its last test."""
        current = RawValue(c_int)
        if (pid := os.fork()) == 0:
            try:
                mutate()
                self._run_tests(tests, limit_s, current)
                os._exit(_SURVIVED)
            except BaseException:
                traceback.print_exc()
                os._exit(_BROKEN)
        code = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
        assert code != _BROKEN, "the mutant could not be run"
        for path in self._scratch.iterdir():
            shutil.rmtree(path, ignore_errors=True)
        return code, current.value

    def _run_tests(self, tests: list[str], limit_s: float, current: c_int) -> None:
        self._is_child = True
        os.dup2(os.open(os.devnull, os.O_WRONLY), 1)
        resource.setrlimit(resource.RLIMIT_AS, (MEMORY_BYTES, MEMORY_BYTES))
        items = [self._items[test] for test in tests]
        for index, (item, following) in enumerate(zip(items, [*items[1:], None], strict=True)):
            if time.process_time() > limit_s:
                break
            current.value = index
            # Either signal ends the process: the first for an endless loop, the second for an endless wait.
            signal.setitimer(signal.ITIMER_PROF, 0.5 + 3 * self._duration_s[item.nodeid])
            signal.alarm(120)
            item.ihook.pytest_runtest_protocol(item=item, nextitem=following)

"""The steps of a sequence, which both programs get."""

import json
from dataclasses import asdict, dataclass
from typing import Any, Literal

# A value of JSON.
Json = Any

Verb = Literal["GET", "PUT", "POST", "DELETE", "DNS", "WAIT", "WATCH", "WOKEN", "START", "KILL"]


@dataclass(frozen=True)
class Step:
    """A request, or something that happens between two.

    | verb | target |
    | --- | --- |
    | GET, PUT, POST, DELETE | a path |
    | DNS | a type and a name |
    | WAIT | the second of the sequence until which nothing is sent |
    | WATCH | a path, for which a blocking query begins |
    | WOKEN | the same path. The answer says whether that query has missed a change |
    | START, KILL | the name of a further client agent |

    In a path or a body, `@s1@` stands for the id that the step with the label `s1` has got, and
    `@index PATH@` for the `ModifyIndex` of the first row at that path.
    """

    verb: Verb
    target: str
    body: Json = None
    label: str = ""
    token: str = ""
    agent: str = "client"

    def is_read(self) -> bool:
        return self.verb in ("GET", "DNS")

    def to_line(self) -> str:
        plain = asdict(Step(self.verb, ""))
        fields = {
            name: it for name, it in asdict(self).items() if name == "verb" or it != plain[name]
        }
        return json.dumps(fields, ensure_ascii=False)


@dataclass(frozen=True)
class Answer:
    """The status of HTTP or the code of DNS, and the content."""

    status: int
    body: Json = None

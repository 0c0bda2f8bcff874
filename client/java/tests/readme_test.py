"""The README shows code that the other tests run."""

import re
import zipfile

import manual
import pytest
from excerpt import excerpt
from java_services import BUILD, ROOT


def without_spaces(text: str) -> str:
    return re.sub(r"\s", "", text)


@pytest.mark.parametrize(
    ("label", "file"),
    [
        ("java-dependency", "client/java/example/pom.xml"),
        ("java-properties", "client/java/example/src/main/resources/application.properties"),
        ("java-bean", "client/java/example/src/main/java/shop/Shop.java"),
        ("java-transaction", "client/java/example/src/main/java/shop/Checkout.java"),
    ],
)
def test_example_is_in_a_tested_file(label: str, file: str) -> None:
    assert without_spaces(manual.example(label)) in without_spaces((ROOT / file).read_text())


def test_example_of_the_filter_is_in_a_tested_file() -> None:
    comment = excerpt("client/java/src/main/java/pgidempotency/AtMostOnceFilter.java", "var keys")
    service = (ROOT / "tests/conformance/apps/java/ProtocolService.java").read_text()
    source = service.replace("configure(options, false);", "")
    assert without_spaces(comment.removesuffix("}</pre>\n")) in without_spaces(source)


def test_only_the_package_for_spring_needs_spring() -> None:
    with zipfile.ZipFile(next(BUILD.glob("pg-idempotency-*.jar"))) as jar:
        classes = [name for name in jar.namelist() if name.endswith(".class")]
        pattern = rb"org/springframework|com/zaxxer|pgidempotency/spring"
        users = {name.rpartition("/")[0] for name in classes if re.search(pattern, jar.read(name))}
        assert "META-INF/LICENSE" in jar.namelist()
    assert users == {"pgidempotency/spring"}

"""Builds the example on Spring Boot, once for all tests."""

import base64
import functools
import shutil
import subprocess
from pathlib import Path

from java_services import BUILD, ROOT

EXAMPLE = ROOT / "client/java/example"
RESOURCES = EXAMPLE / "src/main/resources"
ORDERS = RESOURCES / "db/migration/V1__orders.sql"
SIGNED_IN = [("Authorization", "Basic " + base64.b64encode(b"user:test").decode())]
LIQUIBASE = """<dependency>
  <groupId>org.springframework.boot</groupId>
  <artifactId>spring-boot-starter-liquibase</artifactId>
</dependency>"""


@functools.cache
def build() -> Path:
    """Returns a folder with the classes, and the jars of both migration tools, but no resources."""
    folder = BUILD / "example"
    ignored = shutil.ignore_patterns("target", "resources")
    shutil.copytree(EXAMPLE, folder, dirs_exist_ok=True, ignore=ignored)
    for source in "MoreRoutes.java", "OwnSecret.java", "OwnSetUp.java":
        shutil.copy(ROOT / "client/java/tests" / source, folder / "src/main/java/shop")
    pom = folder / "pom.xml"
    pom.write_text(pom.read_text().replace("</dependencies>", f"{LIQUIBASE}</dependencies>"))
    maven = ["flock", str(Path.home() / ".m2/repository"), "mvn"]  # as in build.sh
    maven += ["--batch-mode", "--quiet", f"-Dmaven.repo.local={BUILD}/repository"]
    subprocess.run([*maven, "compile", "dependency:copy-dependencies"], cwd=folder, check=True)
    return folder / "target"


def java_arguments(resources: Path = RESOURCES, tool: str | None = None) -> list[str]:
    """Spring Boot runs each migration tool on the class path, so the path has only this tool."""
    other_tools = {"flyway", "liquibase"} - {tool}
    jars = sorted(build().glob("dependency/*.jar"))
    wanted = [jar for jar in jars if not any(other in jar.name for other in other_tools)]
    classes = ":".join(map(str, [resources, build() / "classes", *wanted]))
    return ["-cp", classes, "shop.Shop", "--server.port=0", "--spring.security.user.password=test"]

"""Reads not_offered.ini, which says what each service of this project lacks, and why."""

import configparser
from collections.abc import Collection
from pathlib import Path

from rules import FEATURES, RULES

LIST = Path(__file__).with_suffix(".ini")


def read(path: Path) -> dict[str, dict[str, str]]:
    """Returns the entries of each service. Raises ValueError if any entry of the file is wrong."""
    parser = configparser.ConfigParser(interpolation=None, allow_no_value=True, default_section="")
    try:
        parser.read_string(path.read_text(), path.name)
    except configparser.Error as error:
        raise ValueError(error.message) from None
    services: dict[str, dict[str, str]] = {}
    for heading in parser.sections():
        for name, reason in parser.items(heading):
            if name not in FEATURES and name not in RULES:
                raise ValueError(f"{path.name}: {name} is neither a feature nor a rule")
            if not reason:
                raise ValueError(f"{path.name}: {name} in [{heading}] needs a reason")
        for service in heading.split():
            services.setdefault(service, {}).update(parser.items(heading))
    return services


def lacks(services: Collection[str], feature: str) -> bool:
    """Says whether one of these services lacks the feature. Load the rules first."""
    return any(feature in read(LIST)[service] for service in services)


def rules_left_out(services: Collection[str]) -> dict[str, str]:
    """Returns each rule that one of these services lacks, with the reason. Load the rules first."""
    listed = read(LIST)
    reasons: dict[str, str] = {}
    for service in services:
        if service not in listed:
            raise ValueError(f"{LIST.name} has no service {service}, only {', '.join(listed)}")
        reasons |= listed[service]
    return {
        name: reason.replace("\n", " ")
        for name, rule in RULES.items()
        for lacking, reason in reasons.items()
        if lacking == name or lacking in rule.needs
    }

#!/usr/bin/env bash
# Runs the tests of the package with the oldest and the newest versions that pyproject.toml allows, from PyPI. Prints a line for each.
#
#   versions.sh [oldest|newest [PYTEST-ARGUMENT...]]
. "$(dirname "$0")/../../../tests/support/lib.sh"
install_python_packages
export PYTHONDONTWRITEBYTECODE=1 BUILD=$build COMBINATIONS=all

# The oldest frameworks need the libraries of their time, as far as those run on this Python.
oldest=(django==5.2.0 djangorestframework==3.16.0 flask==2.3.3 werkzeug==2.3.7 fastapi==0.92.0 'anyio<4' 'sqlalchemy[asyncio]==1.4.40'
  psycopg2-binary asyncpg python-multipart==0.0.5 'django-ninja==0.22.*' 'flask-sqlalchemy==3.0.*' 'trio==0.22.*')
newest=(django djangorestframework flask fastapi 'sqlalchemy[asyncio]' psycopg2-binary 'psycopg[binary]' asyncpg python-multipart django-ninja flask-sqlalchemy trio)

install_into() { # FOLDER PACKAGE...
  python3 -m venv "$1"
  "$1/bin/pip" install --quiet --disable-pip-version-check cryptography pytest hypothesis requests setuptools alembic flask-restful flask-restx gunicorn uvicorn "${@:2}"
  "$1/bin/pip" freeze | grep -iE '^(django|flask|fastapi|sqlalchemy|psycopg2?|asyncpg)(-binary)?=='
}

passes_with() { # NAME DRIVER PACKAGE...
  local folder=$work/$1
  install_into "$folder" "${@:3}"
  test_that "the $1 versions" env DRIVER="$2" "$folder/bin/python" -m pytest --quiet --tb=short --show-capture=no "${arguments[@]}"
  [ -z "$has_chosen_tests" ] || return 0
  test_that "the $1 versions conform" env GUNICORN="$folder/bin/gunicorn" tests/conformance/apps/run.sh django,flask,fastapi
}

# Some versions of FastAPI do what neither the oldest nor the newest one does.
passes_between() { # PACKAGE FILE WORD: the tests of the file with that word in their name
  "$work/newest/bin/pip" install --quiet --disable-pip-version-check "$1"
  test_that "$1: $3" env DRIVER=psycopg "$work/newest/bin/python" -m pytest --quiet --tb=short "client/python/tests/$2" -k "$3"
}

arguments=("${@:2}") has_chosen_tests=${2:+yes}
[ $# -gt 1 ] || arguments=(client/python/tests --override-ini 'python_files=test_*.py ninja_auth.py')
[ "${1:-oldest}" != oldest ] || passes_with oldest psycopg2 "${oldest[@]}"
[ "${1:-newest}" != newest ] || passes_with newest psycopg "${newest[@]}"
if [ "${1:-newest}" = newest ] && [ $# -le 1 ]; then
  test_that 'the newest versions recover from failovers' \
    env GUNICORN="$work/newest/bin/gunicorn" tests/conformance/apps/run.sh --failover django,flask,fastapi
  passes_between fastapi==0.141.1 test_fastapi_protect.py router # 0.137 to 0.141 serve included routers in their own way
  passes_between fastapi==0.115.11 test_bodies.py fastapi        # 0.106 to 0.117 have no stack that ends after the response
  passes_between fastapi==0.115.11 test_fastapi_tasks.py fastapi
  passes_between fastapi==0.120.4 test_fastapi_tasks.py fastapi # 0.118 to 0.120 have one scope for dependencies
fi

// A server module for overloads_test.py. It logs each call that names the schema "ours", as PostgreSQL has parsed it,
// and says whether another object of that schema could have captured the call.
#include <cstring>

extern "C" {
#include "postgres.h"
// The other headers need postgres.h first.
#include "catalog/pg_type.h"
#include "fmgr.h"
#include "nodes/nodeFuncs.h"
#include "parser/analyze.h"

PG_MODULE_MAGIC;
PGDLLEXPORT void _PG_init();
}

namespace {

bool starts_with(const char* source, const char* word) { return pg_strncasecmp(source, word, std::strlen(word)) == 0; }

/// The parser has already given each literal its parameter's type, so only the source tells whether it had a cast.
bool is_untyped_literal(const char* source) {
    const char* end = source;
    if (starts_with(source, "NULL")) {
        end += std::strlen("NULL");
    } else if (starts_with(source, "E'")) {
        ++end;
    }
    while (*end == '\'') {
        end = std::strchr(end + 1, '\'') + 1;
    }
    return end != source && !starts_with(end, "::");
}

bool is_exact(const FuncExpr* call, Node* argument, const char* source) {
    if (IsA(argument, NamedArgExpr)) {
        argument = reinterpret_cast<Node*>(castNode(NamedArgExpr, argument)->arg);
    }
    if (exprLocation(argument) < 0) {
        return true;  // a parameter's default
    }
    const char* written = source + exprLocation(argument);
    if (IsA(argument, Const) && is_untyped_literal(written)) {
        // No overload beats text. But name('literal') is a cast if a domain has that name.
        return exprType(argument) == TEXTOID && list_length(call->args) > 1;
    }
    if (IsA(argument, ArrayExpr)) {
        return starts_with(written, "ARRAY");  // otherwise the parser has collected variadic arguments
    }
    if (IsA(argument, RowExpr)) {
        return castNode(RowExpr, argument)->row_format == COERCE_EXPLICIT_CAST;
    }
    return strip_implicit_coercions(argument) == argument;
}

void log_call(const FuncExpr* call, const char* source) {
    if (call->funcformat != COERCE_EXPLICIT_CALL || call->location < 0 ||
        !starts_with(source + call->location, "ours.")) {
        return;
    }
    elog(LOG, "call: %.200s", source + call->location);
    for (int i = 0; i < list_length(call->args); ++i) {
        if (!is_exact(call, static_cast<Node*>(list_nth(call->args, i)), source)) {
            elog(LOG, "inexact argument %d: %.200s", i + 1, source + call->location);
        }
    }
}

bool visit(Node* node, void* source) {
#if PG_VERSION_NUM < 160000
    const auto walker = reinterpret_cast<bool (*)()>(visit);
#else
    const auto walker = visit;
#endif
    if (node == nullptr) {
        return false;
    }
    if (IsA(node, Query)) {
        Query* query = castNode(Query, node);
        if (query->utilityStmt != nullptr && IsA(query->utilityStmt, CallStmt)) {
            return visit(reinterpret_cast<Node*>(castNode(CallStmt, query->utilityStmt)->funcexpr), source);
        }
        return query_tree_walker(query, walker, source, 0);
    }
    if (IsA(node, FuncExpr)) {
        log_call(castNode(FuncExpr, node), static_cast<const char*>(source));
    }
    return expression_tree_walker(node, walker, source);
}

}  // namespace

void _PG_init() {
    post_parse_analyze_hook = [](ParseState* state, Query* query, auto*) {
        visit(reinterpret_cast<Node*>(query), const_cast<char*>(state->p_sourcetext));
    };
}

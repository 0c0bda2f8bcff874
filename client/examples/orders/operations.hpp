// The operations of openapi.yaml.
// Written by idempotency-openapi operations --cpp; change the description and write it again.
// clang-format off
#pragma once

#include "idempotency/stage.hpp"

namespace orders::operations {

inline const idempotency::Route health{
    "GET",
    "/health",
    {.action = "health", .keyed = false, .key_required = false, .redirects = false}};

inline const idempotency::Route list_orders{
    "GET",
    "/api/v1/orders",
    {.action = "orders.list", .keyed = false, .key_required = false, .redirects = false}};

inline const idempotency::Route create_order{
    "POST",
    "/api/v1/orders",
    {.action = "orders.create", .keyed = true, .key_required = false, .body_limit = 1048576, .redirects = false}};

inline const idempotency::Route replace_order{
    "PUT",
    "/api/v1/orders/{id}",
    {.action = "orders.replace", .keyed = true, .key_required = false, .body_limit = 1048576, .redirects = false}};

inline const idempotency::Route delete_order{
    "DELETE",
    "/api/v1/orders/{id}",
    {.action = "orders.delete", .keyed = true, .key_required = false, .body_limit = 1048576, .redirects = false}};

inline const idempotency::Route create_token{
    "POST",
    "/api/v1/tokens",
    {.action = "tokens.create", .keyed = true, .key_required = false, .body_limit = 1048576, .redirects = false}};

inline const idempotency::Route create_note{
    "POST",
    "/api/v1/notes",
    {.action = "notes.create", .keyed = false, .key_required = false, .body_limit = 1048576, .redirects = false}};

inline const idempotency::Route run_batch{
    "POST",
    "/api/v1/batch",
    {.action = "batch.run", .keyed = false, .key_required = false, .body_limit = 1048576, .redirects = false}};

}  // namespace orders::operations

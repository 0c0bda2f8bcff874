// Reads the status of a response. This is the only file that uses a private name of Drogon.
#pragma once

#include <drogon/HttpResponse.h>
#include <trantor/utils/MsgBuffer.h>

#include <string>
#include <string_view>

#define IDEMPOTENCY_QUOTED(text) #text
#define IDEMPOTENCY_SYMBOL(prefix, name) IDEMPOTENCY_QUOTED(prefix) name

namespace idempotency::on_drogon {

/// HttpResponseImpl::makeHeaderString, which Drogon exports but declares in no installed header. If a later version
/// lacks it, the program does not link.
void render_head(drogon::HttpResponse* response, trantor::MsgBuffer& head) asm(
    IDEMPOTENCY_SYMBOL(__USER_LABEL_PREFIX__, "_ZN6drogon16HttpResponseImpl16makeHeaderStringERN7trantor9MsgBufferE"));

/// The status that Drogon would send. statusCode() does not show a status from setCustomStatusCode(), and nothing else
/// in Drogon's interface does, so we read the status line.
/// @param response must not be a stream, to which rendering would add a header
inline int rendered_status_of(drogon::HttpResponse& response) {
    trantor::MsgBuffer head;
    render_head(&response, head);
    const std::string_view line(head.peek(), head.readableBytes());
    return std::stoi(std::string(line.substr(line.find(' '), 4)));
}

}  // namespace idempotency::on_drogon

#undef IDEMPOTENCY_SYMBOL
#undef IDEMPOTENCY_QUOTED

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
inline int status_of(drogon::HttpResponse& response) {
    const auto has_encoding = [&response] { return !response.getHeader("Transfer-Encoding").empty(); };
    const bool had_encoding = has_encoding();
    trantor::MsgBuffer head;
    render_head(&response, head);
    // Rendering chooses chunks for a stream, but Drogon does not know yet whether the client has only HTTP/1.0.
    if (!had_encoding && has_encoding()) {
        response.removeHeader("Transfer-Encoding");
    }
    const std::string_view line(head.peek(), head.readableBytes());
    return std::stoi(std::string(line.substr(line.find(' '), 4)));
}

}  // namespace idempotency::on_drogon

#undef IDEMPOTENCY_SYMBOL
#undef IDEMPOTENCY_QUOTED

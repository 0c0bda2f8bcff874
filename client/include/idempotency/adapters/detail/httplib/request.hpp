// Converts a request that cpp-httplib has read to ours.
#pragma once

#include <httplib.h>

#include <algorithm>
#include <string>
#include <string_view>
#include <vector>

#include "idempotency/http.hpp"

namespace idempotency::detail {

struct UploadPart {
    std::string_view name, content, filename = {}, content_type = {};
};

/// Newer versions of httplib keep fields and files apart.
std::vector<UploadPart> parts_of(const auto& request) {
    std::vector<UploadPart> parts;
    const auto add_files = [&parts](const auto& files) {
        for (const auto& [name, file] : files) {
            parts.push_back({name, file.content, file.filename, file.content_type});
        }
    };
    if constexpr (requires { request.form; }) {
        for (const auto& [name, field] : request.form.fields) {
            parts.push_back({name, field.content});
        }
        add_files(request.form.files);
    } else {
        add_files(request.files);
    }
    return parts;
}

/// Builds a multipart body again, because httplib keeps only the parts of an upload, and the fingerprint needs a body.
inline void join_upload(const std::vector<UploadPart>& parts, http::Request& request) {
    std::string boundary = "idempotency";
    const auto has_boundary = [&](const UploadPart& part) { return part.content.find(boundary) != std::string::npos; };
    for (int number = 0; std::ranges::any_of(parts, has_boundary); ++number) {
        boundary = "idempotency" + std::to_string(number);
    }
    request.headers.set("Content-Type", "multipart/form-data; boundary=" + boundary);
    std::string& body = request.body;
    for (const UploadPart& part : parts) {
        body.append("--" + boundary + "\r\nContent-Disposition: form-data; name=\"").append(part.name).append("\"");
        if (!part.filename.empty()) {
            body.append("; filename=\"").append(part.filename).append("\"");
        }
        if (!part.content_type.empty()) {
            body.append("\r\nContent-Type: ").append(part.content_type);
        }
        body.append("\r\n\r\n").append(part.content).append("\r\n");
    }
    body += "--" + boundary + "--\r\n";
}

/// @param header the name of the header with the key. Only a request with a key needs its body.
inline http::Request from_httplib(const httplib::Request& request, const std::string& header) {
    http::Request translated{request.method, request.target, {}, {}};
    for (const auto& [name, value] : request.headers) {
        translated.headers.add(name, value);
    }
    if (!request.has_header(header)) {
        return translated;
    }
    translated.body = request.body;
    if (request.is_multipart_form_data()) {
        join_upload(parts_of(request), translated);
    }
    return translated;
}

}  // namespace idempotency::detail

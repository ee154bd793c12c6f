// Implements nghttp2's callbacks, and converts header lines to nghttp2 fields.
#include <algorithm>
#include <functional>

#include <nghttp2/nghttp2.h>

#include "base/bytes.h"
#include "base/check.h"
#include "base/http2/literal_fields.h"
#include "base/http2/session.h"

namespace outrider::http2 {

namespace {
constexpr std::size_t kContinuationsMax = 8;
constexpr std::size_t kUnreadResponsesMax = 1000;

// A stream is reset if it gets more than this many 1xx responses in one read.
constexpr std::size_t kInterimMax = 16;

// This limit on outgoing heads is larger than any head that we accept.
constexpr std::size_t kSentHeadMax = 4 << 20;

// Output is flushed after this many body bytes, so that little must be copied if the socket blocks.
constexpr std::size_t kFlushEvery = 256 << 10;

// Up to this size, copying a payload is cheaper than another iovec.
constexpr std::size_t kCopiedMax = 2048;
constexpr std::size_t kFrameHeadSize = 9;

std::string_view text_of(const std::uint8_t* bytes, std::size_t size) {
    return {reinterpret_cast<const char*>(bytes), size};
}

std::uint8_t* bytes_of(std::string_view text) {
    return reinterpret_cast<std::uint8_t*>(const_cast<char*>(text.data()));
}

// Converts a HeadWriter's lines for nghttp2, which copies the fields and lower-cases their names. The result
// is valid until the thread's next call.
[[gnu::flatten]] std::span<const nghttp2_nv> fields_of(std::string_view lines) {
    thread_local std::vector<nghttp2_nv> memory;
    std::vector<nghttp2_nv>& fields = memory;
    fields.clear();
    for_each_line(lines, [&](std::string_view name, std::string_view value) {
        std::uint8_t flags = NGHTTP2_NV_FLAG_NONE;
        switch (name.starts_with(':') ? http::FieldId::kOther : http::field_id(name)) {
            case http::FieldId::kConnection:  // RFC 9113 section 8.2.2
            case http::FieldId::kKeepAlive:
            case http::FieldId::kProxyConnection:
            case http::FieldId::kTransferEncoding:
            case http::FieldId::kUpgrade:
                return;
            // These values never repeat, so adding them to HPACK's table would only evict useful entries.
            case http::FieldId::kXRequestId:
            case http::FieldId::kTraceparent:
                flags = NGHTTP2_NV_FLAG_NO_INDEX;
                break;
            // Outrider-Member holds a secret, which a client could guess by probing HPACK's table (RFC 7541
            // section 7.1).
            case http::FieldId::kOutrider:
                if (iequals(name, "outrider-member")) flags = NGHTTP2_NV_FLAG_NO_INDEX;
                break;
            default:
                break;
        }
        value = trim_ows(value);
        fields.push_back({bytes_of(name), bytes_of(value), name.size(), value.size(), flags});
    });
    return fields;
}

bool ends_stream(const nghttp2_frame& frame) {
    return (frame.hd.flags & NGHTTP2_FLAG_END_STREAM) != 0;
}
}  // namespace

struct Session::Callbacks {
    static Session& self(void* user) { return *static_cast<Session*>(user); }
    static Stream* find(nghttp2_session* raw, std::int32_t id) {
        return static_cast<Stream*>(nghttp2_session_get_stream_user_data(raw, id));
    }

    static void count_reset(Session& session, Stream* stream) {
        if (!session.tolerates_reset(stream)) session.violation_ = Violation::kResets;
        if (stream != nullptr && session.side_ == Side::kServer) stream->wire().drop_input();
    }

    static void reset_for_error(Session& session, Stream& stream, ErrorCode code) {
        count_reset(session, &stream);
        session.submit_reset(stream, code);
    }

    // Resets the stream and returns true if a client's request fails `rule`. nghttp2 checks responses.
    template <typename Rule>
    static bool reset_if_malformed(Session& session, Stream& stream, Rule&& rule) {
        if (session.side_ == Side::kClient || rule(stream.wire().state.rules)) return false;
        reset_for_error(session, stream, ErrorCode::kProtocol);
        return true;
    }

    // ---- input

    static int on_frame_begins(nghttp2_session*, const nghttp2_frame_hd* head, void* user) {
        // A DATA frame counts as suspect until on_frame() shows that nghttp2 has accepted it.
        if (head->type == NGHTTP2_DATA) ++self(user).suspect_frames_;
        return self(user).violation_ ? NGHTTP2_ERR_CALLBACK_FAILURE : 0;
    }

    static int on_fields_begin(nghttp2_session* raw, const nghttp2_frame* frame, void* user) {
        Session& session = self(user);
        const std::int32_t id = frame->hd.stream_id;
        if (frame->hd.type != NGHTTP2_HEADERS) return NGHTTP2_ERR_CALLBACK_FAILURE;  // we forbade push
        if (frame->headers.cat != NGHTTP2_HCAT_REQUEST) {
            session.decoding_ = find(raw, id);
            return 0;
        }
        Stream* const stream = session.accept_stream();
        session.decoding_ = stream;
        if (stream == nullptr) {
            count_reset(session, nullptr);
            nghttp2_submit_rst_stream(raw, NGHTTP2_FLAG_NONE, id, NGHTTP2_REFUSED_STREAM);
            return NGHTTP2_ERR_TEMPORAL_CALLBACK_FAILURE;
        }
        session.attach(*stream);
        stream->wire().state.id = id;
        nghttp2_session_set_stream_user_data(raw, id, stream);
        return 0;
    }

    static int on_field(nghttp2_session*, const nghttp2_frame*, const std::uint8_t* name_bytes,
                        std::size_t name_size, const std::uint8_t* value_bytes, std::size_t value_size,
                        std::uint8_t, void* user) {
        Session& session = self(user);
        // If the stream was reset, this result makes nghttp2 skip the rest of the block without checking each
        // field.
        if (session.decoding_ == nullptr) return NGHTTP2_ERR_TEMPORAL_CALLBACK_FAILURE;
        const std::string_view name = text_of(name_bytes, name_size);
        const std::string_view value = text_of(value_bytes, value_size);
        if (reset_if_malformed(session, *session.decoding_,
                               [&](RequestRules& rules) { return rules.add_field(name, value); }))
            return NGHTTP2_ERR_TEMPORAL_CALLBACK_FAILURE;
        session.decoded_bytes_ += name_size + value_size;
        Stream::Wire& wire = session.decoding_->wire();
        FieldBlock& block = wire.state.head_received ? wire.trailers_in : wire.head_in;
        if (block.add(name, value, session.head_limits())) return 0;
        session.violation_ = Violation::kLargeHead;
        return NGHTTP2_ERR_CALLBACK_FAILURE;
    }

    static void on_fields_complete(Session& session, Stream& stream, bool last) {
        Stream::Wire& wire = stream.wire();
        ++session.useful_frames_;
        if (reset_if_malformed(session, stream, [&](RequestRules& rules) { return rules.end_block(last); }))
            return;
        wire.state.grpc |= wire.head_in.is_grpc();
        if (wire.trailers_in.too_large() || wire.interim_in.size() == kInterimMax) {
            reset_for_error(session, stream, ErrorCode::kEnhanceYourCalm);
            return;
        }
        // RFC 9113 section 8.2.1 forbids whitespace at the ends of a value. Tolerate it only for gRPC, whose
        // libraries send it.
        if ((wire.head_in.padded() || wire.trailers_in.padded()) && !wire.state.grpc) {
            reset_for_error(session, stream, ErrorCode::kProtocol);
            return;
        }
        if (wire.head_in.interim()) {
            wire.interim_in.push_back(std::exchange(wire.head_in, {}));
        } else {
            wire.state.head_received = true;
            wire.state.end_received = last;
        }
        session.mark_pending(stream);
    }

    static int on_data(nghttp2_session* raw, std::uint8_t, std::int32_t id, const std::uint8_t* bytes,
                       std::size_t size, void* user) {
        self(user).data_since_flush_ += size;
        if (Stream* const stream = find(raw, id)) {
            if (reset_if_malformed(self(user), *stream,
                                   [&](RequestRules& rules) { return rules.add_data(size); }))
                return 0;
            stream->wire().body_in.push_back(text_of(bytes, size));
            self(user).mark_pending(*stream);
        }
        return 0;
    }

    static int on_frame(nghttp2_session* raw, const nghttp2_frame* frame, void* user) {
        Session& session = self(user);
        switch (frame->hd.type) {
            case NGHTTP2_HEADERS:
                if (Stream* const stream = session.decoding_) {
                    session.decoding_ = nullptr;
                    on_fields_complete(session, *stream, ends_stream(*frame));
                }
                break;
            case NGHTTP2_DATA:
                if (session.suspect_frames_ != 0) --session.suspect_frames_;
                if (frame->hd.length > frame->data.padlen) ++session.useful_frames_;
                if (Stream* const stream = ends_stream(*frame) ? find(raw, frame->hd.stream_id) : nullptr) {
                    if (reset_if_malformed(session, *stream, std::mem_fn(&RequestRules::end_request))) break;
                    stream->wire().state.end_received = true;
                    session.mark_pending(*stream);
                }
                break;
            case NGHTTP2_SETTINGS:
                session.settings_received_ = true;
                if ((frame->hd.flags & NGHTTP2_FLAG_ACK) == 0) break;
                ++session.settings_acked_;
                if (session.settings_acked_ == 1)
                    session.round_trip_ = session.loop().now() - session.begun_at_;
                break;
            case NGHTTP2_GOAWAY:
                if (frame->goaway.error_code == NGHTTP2_NO_ERROR) session.on_graceful_goaway();
                break;
            case NGHTTP2_PING:
                if ((frame->hd.flags & NGHTTP2_FLAG_ACK) != 0) session.ping_acked_ = true;
                break;
            default:
                break;
        }
        return 0;
    }

    // nghttp2 has queued RST_STREAM or GOAWAY.
    static int on_invalid_frame(nghttp2_session* raw, const nghttp2_frame* frame, int error, void* user) {
        Session& session = self(user);
        ++session.suspect_frames_;
        Stream* const stream = find(raw, frame->hd.stream_id);
        if (stream != nullptr || error == NGHTTP2_ERR_REFUSED_STREAM) count_reset(session, stream);
        if (stream != nullptr) session.mark_closed(*stream, ErrorCode::kProtocol);
        return 0;
    }

    static int on_stream_closed(nghttp2_session* raw, std::int32_t id, std::uint32_t code, void* user) {
        Stream* const stream = find(raw, id);
        if (stream == nullptr) return 0;
        if (stream->wire().state.head != Stream::Wire::State::Output::kSent) count_reset(self(user), stream);
        self(user).mark_closed(*stream, static_cast<ErrorCode>(code));
        return 0;
    }

    // ---- output

    // Says how large the next DATA frame is. write_data() follows at once.
    static ssize_t measure_data(nghttp2_session* raw, std::int32_t id, std::uint8_t*, std::size_t room,
                                std::uint32_t* flags, nghttp2_data_source*, void*) {
        Stream* const stream = find(raw, id);
        if (stream == nullptr) return NGHTTP2_ERR_DEFERRED;  // RST_STREAM is queued
        Stream::Wire& wire = stream->wire();
        if (wire.unsent() == 0 && !wire.state.end_ready) {
            wire.state.deferred = true;
            return wire.state.aborting ? NGHTTP2_ERR_TEMPORAL_CALLBACK_FAILURE : NGHTTP2_ERR_DEFERRED;
        }
        if (wire.unsent() != 0) *flags |= NGHTTP2_DATA_FLAG_NO_COPY;
        if (wire.unsent() <= room && wire.state.end_ready) {
            *flags |= NGHTTP2_DATA_FLAG_EOF;
            if (!wire.trailers_out.empty()) {
                *flags |= NGHTTP2_DATA_FLAG_NO_END_STREAM;
                const auto fields = fields_of(wire.trailers_out);
                if (nghttp2_submit_trailer(raw, id, fields.data(), fields.size()) != 0)
                    return NGHTTP2_ERR_TEMPORAL_CALLBACK_FAILURE;
            }
        }
        return static_cast<ssize_t>(std::min(wire.unsent(), room));
    }

    static int write_data(nghttp2_session*, nghttp2_frame*, const std::uint8_t* head, std::size_t size,
                          nghttp2_data_source* source, void* user) {
        Session& session = self(user);
        Stream& stream = *static_cast<Stream*>(source->ptr);
        Stream::Wire& wire = stream.wire();
        const std::string_view payload(wire.body_out.data() + wire.state.body_begin, size);
        session.write_copy(text_of(head, kFrameHeadSize));
        if (size <= kCopiedMax) {
            session.write_copy(payload);
        } else {
            session.write_stable(payload);
        }
        wire.state.body_begin += size;
        wire.state.payload_sent += size;
        ++session.useful_frames_;
        if (wire.state.blocked && wire.unsent() == 0) session.mark_pending(stream);
        session.unflushed_ += size;
        if (session.unflushed_ >= kFlushEvery) {
            session.unflushed_ = 0;
            session.loop().flush();
        }
        return session.blocked() ? NGHTTP2_ERR_PAUSE : 0;
    }

    static int on_frame_sent(nghttp2_session* raw, const nghttp2_frame* frame, void* user) {
        Session& session = self(user);
        if (frame->hd.type == NGHTTP2_GOAWAY) {
            if (frame->goaway.error_code != NGHTTP2_NO_ERROR) {
                session.violation_ = Violation::kProtocol;
            } else if (frame->goaway.last_stream_id == INT32_MAX) {
                // This was the GOAWAY of announce_goaway(), which a PING must follow.
                nghttp2_submit_ping(raw, NGHTTP2_FLAG_NONE, nullptr);
            }
        }
        // When SETTINGS overflow a stream's window, nghttp2 only resets the stream. RFC 9113 section 6.9.2
        // requires a connection error.
        if (frame->hd.type == NGHTTP2_RST_STREAM &&
            frame->rst_stream.error_code == NGHTTP2_FLOW_CONTROL_ERROR &&
            find(raw, frame->hd.stream_id) != nullptr) {
            nghttp2_session_terminate_session(raw, NGHTTP2_FLOW_CONTROL_ERROR);
        }
        if (frame->hd.type != NGHTTP2_HEADERS && frame->hd.type != NGHTTP2_DATA) return 0;
        Stream* const stream = find(raw, frame->hd.stream_id);
        if (stream == nullptr) return 0;
        Stream::Wire::State& state = stream->wire().state;
        if (frame->hd.type == NGHTTP2_HEADERS) {
            ++session.useful_frames_;
            using Output = Stream::Wire::State::Output;
            if (state.head == Output::kSubmitted) state.head = Output::kSent;  // otherwise it was a 1xx
        }
        if (ends_stream(*frame)) state.end_sent = true;
        return 0;
    }

    // Resets a stream whose headers could not be sent, which would otherwise wait forever. For a request's
    // headers, nghttp2 closes the stream itself.
    static int on_frame_not_sent(nghttp2_session* raw, const nghttp2_frame* frame, int, void* user) {
        if (frame->hd.type != NGHTTP2_HEADERS) return 0;
        if (frame->headers.cat == NGHTTP2_HCAT_REQUEST) {
            self(user).literals_.erase(frame->hd.stream_id);
            return 0;
        }
        if (Stream* const stream = find(raw, frame->hd.stream_id))
            self(user).submit_reset(*stream, ErrorCode::kInternal);
        return 0;
    }
};

nghttp2_session* Session::new_session() {
    nghttp2_session_callbacks* callbacks = nullptr;
    nghttp2_option* options = nullptr;
    require(nghttp2_session_callbacks_new(&callbacks) == 0, "memory for nghttp2's callbacks");
    require(nghttp2_option_new(&options) == 0, "memory for nghttp2's options");

    // Do not set a callback for invalid fields. If such a callback were set, nghttp2 would drop the invalid
    // field and accept the message.
    nghttp2_session_callbacks_set_on_begin_frame_callback(callbacks, Callbacks::on_frame_begins);
    nghttp2_session_callbacks_set_on_begin_headers_callback(callbacks, Callbacks::on_fields_begin);
    nghttp2_session_callbacks_set_on_header_callback(callbacks, Callbacks::on_field);
    nghttp2_session_callbacks_set_on_data_chunk_recv_callback(callbacks, Callbacks::on_data);
    nghttp2_session_callbacks_set_on_frame_recv_callback(callbacks, Callbacks::on_frame);
    nghttp2_session_callbacks_set_on_invalid_frame_recv_callback(callbacks, Callbacks::on_invalid_frame);
    nghttp2_session_callbacks_set_on_stream_close_callback(callbacks, Callbacks::on_stream_closed);
    nghttp2_session_callbacks_set_send_data_callback(callbacks, Callbacks::write_data);
    nghttp2_session_callbacks_set_on_frame_send_callback(callbacks, Callbacks::on_frame_sent);
    nghttp2_session_callbacks_set_on_frame_not_send_callback(callbacks, Callbacks::on_frame_not_sent);
    nghttp2_option_set_no_auto_window_update(options, 1);
    nghttp2_option_set_no_closed_streams(options, 1);

    // On the server side, turn off nghttp2's HTTP validation. RequestRules checks requests instead.
    nghttp2_option_set_no_http_messaging(options, side_ == Side::kServer ? 1 : 0);

    // Turn off nghttp2's check for whitespace around values. Callbacks::on_fields_complete() does that check
    // instead.
    nghttp2_option_set_no_rfc9113_leading_and_trailing_ws_validation(options, 1);
    nghttp2_option_set_max_continuations(options, kContinuationsMax);
    nghttp2_option_set_max_outbound_ack(options, kUnreadResponsesMax);
    nghttp2_option_set_max_send_header_block_length(options, kSentHeadMax);

    // Disable nghttp2's limit of 33 resets per second, which closes legitimate connections that cancel many
    // calls.
    nghttp2_option_set_stream_reset_rate_limit(options, UINT32_MAX, UINT32_MAX);
    nghttp2_session* made = nullptr;
    const auto make = side_ == Side::kServer ? nghttp2_session_server_new3 : nghttp2_session_client_new3;
    nghttp2_mem allocator = memory_.allocator();
    require(make(&made, callbacks, this, options, &allocator) == 0, "memory for an HTTP/2 session");
    nghttp2_option_del(options);
    nghttp2_session_callbacks_del(callbacks);
    return made;
}

void Session::submit_head(Stream& stream) {
    Stream::Wire& wire = stream.wire();
    const auto fields = fields_of(wire.head_out);
    const nghttp2_data_provider provider{{.ptr = &stream}, Callbacks::measure_data};

    // If a response consists only of headers, an empty DATA frame after them breaks gRPC clients.
    const bool whole = wire.state.end_ready && wire.unsent() == 0 && wire.trailers_out.empty();

    // A gRPC request must end with a DATA frame, even an empty one: grpc-go waits for that frame.
    const bool grpc_request = side_ == Side::kClient && wire.state.grpc;
    const nghttp2_data_provider* const body = whole && !grpc_request ? nullptr : &provider;
    if (side_ == Side::kServer) {
        if (nghttp2_submit_response(session_.get(), wire.state.id, fields.data(), fields.size(), body) != 0)
            submit_reset(stream, ErrorCode::kInternal);
        return;
    }

    const std::size_t compressed = count_compressed(fields);
    wire.state.id = std::max(
        0, nghttp2_submit_request(session_.get(), nullptr, fields.data(), compressed, body, &stream));
    if (wire.state.id == 0) {
        mark_closed(stream, ErrorCode::kRefusedStream);
    } else if (compressed != fields.size()) {
        literals_.emplace(wire.state.id, encode_literals(fields.subspan(compressed)));
    }
}

void Session::submit_interim(Stream& stream, std::string_view lines) {
    const auto fields = fields_of(lines);
    nghttp2_submit_headers(session_.get(), NGHTTP2_FLAG_NONE, stream.wire().state.id, nullptr, fields.data(),
                           fields.size(), nullptr);
    send_later();
}

}  // namespace outrider::http2

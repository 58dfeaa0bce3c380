// HTTP/2 frames (RFC 9113).
#pragma once

#include "bytes.h"

#define PREFACE "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"

constexpr size_t PREFACE_SIZE = sizeof PREFACE - 1;
constexpr size_t HEADER_SIZE = 9;
// Envoy never allows larger frames.
constexpr size_t MAX_PAYLOAD = 16384;

enum { DATA, HEADERS, RST_STREAM = 3, SETTINGS, PUSH_PROMISE, PING, GOAWAY, WINDOW_UPDATE, CONTINUATION };
enum { END_STREAM = 1, ACK = 1, END_HEADERS = 4, PADDED = 8, PRIORITY = 32 };
enum { NO_ERROR, INTERNAL_ERROR = 2, REFUSED_STREAM = 7, CANCEL, ENHANCE_YOUR_CALM = 11, INADEQUATE_SECURITY };

struct frame {
	uint32_t length; // of the payload
	uint32_t stream;
	uint8_t type;
	uint8_t flags;
};

static inline struct frame parse_header(const uint8_t *p)
{
	return (struct frame){.length = read32(p) >> 8, .type = p[3], .flags = p[4], .stream = read32(p + 5) & INT32_MAX};
}

static inline bool has_header_block(struct frame f)
{
	return f.type == HEADERS || f.type == CONTINUATION;
}

static inline bool ends_stream(struct frame f)
{
	return (f.type == HEADERS || f.type == DATA) && (f.flags & END_STREAM) != 0;
}

// append_frame ignores f.length.
void append_frame(struct bytes *b, struct frame f, struct slice payload);
// append_number_frame appends a frame whose payload is one number.
void append_number_frame(struct bytes *b, struct frame f, uint32_t number);
// append_field appends a header field that leaves the HPACK table unchanged (RFC 7541, 6.2.2).
void append_field(struct bytes *b, struct slice name, struct slice value);
void append_string(struct bytes *b, struct slice s);

// A scanner follows the frames of a client, whose bytes arrive in arbitrary parts. The zero value expects the preface.
struct scanner {
	bool is_other_protocol;
	uint8_t preface_length;
	uint8_t header_length;
	uint8_t header[HEADER_SIZE];
	struct frame frame; // the last one whose header is complete
	uint32_t payload_left;
};

// A piece is a part of the preface, of one frame header or of one payload, or bytes of another protocol.
struct piece {
	struct slice bytes;
	enum { OUTSIDE_FRAMES, IN_HEADER, IN_PAYLOAD } place;
	bool ends_header;
	bool ends_frame;
};

// scan removes the next piece from input, which must not be empty.
struct piece scan(struct scanner *s, struct slice *input);

static inline bool is_between_frames(const struct scanner *s)
{
	return s->preface_length == PREFACE_SIZE && s->header_length == 0;
}

#include "frames.h"

void append_frame(struct bytes *b, struct frame f, struct slice payload)
{
	uint8_t header[HEADER_SIZE];
	write32(header, payload.length << 8 | f.type);
	header[4] = f.flags;
	write32(header + 5, f.stream);
	append(b, (struct slice){header, sizeof header});
	append(b, payload);
}

void append_number_frame(struct bytes *b, struct frame f, uint32_t number)
{
	uint8_t payload[4];
	write32(payload, number);
	append_frame(b, f, (struct slice){payload, sizeof payload});
}

void append_string(struct bytes *b, struct slice s)
{
	constexpr size_t prefix_limit = 127;
	append_byte(b, min(s.length, prefix_limit));
	if (s.length >= prefix_limit) {
		size_t rest = s.length - prefix_limit;
		for (; rest >= 128; rest >>= 7)
			append_byte(b, 128 | (rest & 127));
		append_byte(b, rest);
	}
	append(b, s);
}

void append_field(struct bytes *b, struct slice name, struct slice value)
{
	append_byte(b, 0);
	append_string(b, name);
	append_string(b, value);
}

static struct piece scan_preface(struct scanner *s, struct slice *input)
{
	size_t n = min(PREFACE_SIZE - s->preface_length, input->length);
	if (!s->is_other_protocol && memcmp(input->data, &PREFACE[s->preface_length], n) == 0) {
		s->preface_length += n;
		return (struct piece){.bytes = take(input, n)};
	}
	s->is_other_protocol = true;
	return (struct piece){.bytes = take(input, input->length)};
}

struct piece scan(struct scanner *s, struct slice *input)
{
	if (s->preface_length < PREFACE_SIZE)
		return scan_preface(s, input);

	struct piece p = {};
	if (s->header_length < HEADER_SIZE) {
		p.place = IN_HEADER;
		p.bytes = take(input, HEADER_SIZE - s->header_length);
		memcpy(s->header + s->header_length, p.bytes.data, p.bytes.length);
		s->header_length += p.bytes.length;
		if (s->header_length < HEADER_SIZE)
			return p;
		p.ends_header = true;
		s->frame = parse_header(s->header);
		s->payload_left = s->frame.length;
	} else {
		p.place = IN_PAYLOAD;
		p.bytes = take(input, s->payload_left);
		s->payload_left -= p.bytes.length;
	}
	if (s->payload_left == 0) {
		p.ends_frame = true;
		s->header_length = 0;
	}
	return p;
}

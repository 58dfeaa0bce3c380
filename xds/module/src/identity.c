// The network filter that sets the caller's identity in every HTTP/2 request inside a tunnel. It edits only header
// frames, because an HTTP proxy would hide the server's GOAWAY from clients that do their own load balancing.
//
// NAME is not in HPACK's static table, so a client must spell it out before it can refer to it. That spelling is replaced
// with one of the same length, which keeps the dynamic tables of both peers equal in size. No table is needed here.
#include "filter.h"
#include "frames.h"

#define NAME "x-forwarded-client-cert"
#define UNTRUSTED "x-untrusted-client-cert"
// The connection's filter state: "y" if its port needs the header, and the header's value.
#define NEEDED_STATE "fingerpost.sets_identity"
#define VALUE_STATE "fingerpost.identity"

constexpr size_t NAME_SIZE = sizeof NAME - 1;
// The limit of a header block, with its frame headers and padding.
constexpr size_t MAX_BLOCK = 1 << 20;

struct identity {
	struct filter filter;
	enum { NEW, PASSING, EDITING } mode;
	struct bytes field; // the header, encoded
	struct scanner scanner;
	uint32_t newest; // stream

	// The header block in progress.
	bool is_in_block;
	struct frame first;
	size_t size; // as MAX_BLOCK counts it
	struct bytes block;
};

// huffman_letter returns the letter for a code with a leading 1 bit, or 0 if no spelling of NAME has it (RFC 7541,
// appendix B). Some servers ignore case, or treat underscores as dashes.
static uint8_t huffman_letter(unsigned code)
{
	static const uint8_t letters[512] = {
		[0x23] = 'a', [0x24] = 'c', [0x64] = 'd', [0x25] = 'e', [0x65] = 'f', [0x26] = 'i', [0x68] = 'l',
		[0x6a] = 'n', [0x27] = 'o', [0x6c] = 'r', [0x29] = 't', [0xf8] = 'w', [0xf9] = 'x', [0x56] = '-',
		[0x61] = 'A', [0xde] = 'C', [0xdf] = 'D', [0xe0] = 'E', [0xe1] = 'F', [0xe4] = 'I', [0xe7] = 'L',
		[0xe9] = 'N', [0xea] = 'O', [0xed] = 'R', [0xef] = 'T', [0xf2] = 'W', [0x1fc] = 'X', [0x62] = '_',
	};
	return letters[code];
}

static bool is_letter_of_name(uint8_t letter, size_t index)
{
	if (letter == '_')
		letter = '-';
	if (letter >= 'A' && letter <= 'Z')
		letter += 'a' - 'A';
	return index < NAME_SIZE && letter == (uint8_t)NAME[index];
}

static bool is_huffman_name(struct slice name)
{
	size_t matched = 0;
	unsigned code = 1;
	for (size_t bit = 0; bit < 8 * name.length; bit++) {
		code = code << 1 | (name.data[bit / 8] >> (7 - bit % 8) & 1);
		if (huffman_letter(code) != 0) {
			if (!is_letter_of_name(huffman_letter(code), matched))
				return false;
			matched++;
			code = 1;
		} else if (code == 511) {
			code = 255; // excess padding, which a server may tolerate
		} else if (code > 255) {
			return false;
		}
	}
	bool is_padding = (code & (code + 1)) == 0;
	return matched == NAME_SIZE && is_padding;
}

static bool is_plain_name(struct slice name)
{
	for (size_t i = 0; i < name.length; i++)
		if (!is_letter_of_name(name.data[i], i))
			return false;
	return name.length == NAME_SIZE;
}

// The functions from here on return false for invalid input.

// take_integer rejects large values, which could overflow in the server.
static bool take_integer(struct slice *input, uint8_t mask, uint64_t *value)
{
	if (input->length == 0)
		return false;
	*value = *take(input, 1).data & mask;
	if (*value < mask)
		return true;
	for (int shift = 0; shift < 35 && input->length > 0; shift += 7) {
		uint8_t byte = *take(input, 1).data;
		*value += (uint64_t)(byte & 127) << shift;
		if (byte < 128)
			return true;
	}
	return false;
}

// take_string rejects a truncated string, which would swallow the field that is appended.
static bool take_string(struct slice *input, struct slice *s)
{
	uint64_t length = 0;
	if (!take_integer(input, 127, &length) || length > input->length)
		return false;
	*s = take(input, length);
	return true;
}

// distrust appends a header block to out, with UNTRUSTED in place of NAME.
static bool distrust(struct slice block, struct bytes *out)
{
	const uint8_t *copied = block.data;
	while (block.length > 0) {
		uint8_t first = block.data[0];
		uint64_t index = 0;
		bool is_indexed = first >= 128;
		bool is_table_size = first >= 32 && first < 64;
		if (is_indexed || is_table_size) {
			if (!take_integer(&block, is_indexed ? 127 : 31, &index))
				return false;
			continue;
		}
		if (!take_integer(&block, first >= 64 ? 63 : 15, &index) || index > MAX_BLOCK)
			return false; // a large index could overflow to 0 in the server
		struct slice string = {};
		if (index == 0) {
			const uint8_t *start = block.data;
			if (!take_string(&block, &string))
				return false;
			if (*start >= 128 ? is_huffman_name(string) : is_plain_name(string)) {
				append(out, (struct slice){copied, start - copied});
				append_string(out, text(UNTRUSTED));
				copied = block.data;
			}
		}
		if (!take_string(&block, &string))
			return false;
	}
	append(out, (struct slice){copied, block.data - copied});
	return true;
}

// send_block appends a header block to the read buffer, in frames.
static void send_block(struct identity *id, struct slice block)
{
	struct bytes frames = {};
	struct frame f = {.type = HEADERS, .stream = id->first.stream, .flags = id->first.flags & (END_STREAM | PRIORITY)};
	while (block.length > MAX_PAYLOAD) {
		append_frame(&frames, f, take(&block, MAX_PAYLOAD));
		f.type = CONTINUATION;
		f.flags = 0;
	}
	f.flags |= END_HEADERS;
	append_frame(&frames, f, block);
	incoming_append(id->filter.envoy, contents(&frames));
	clear(&frames);
}

static size_t priority_size(struct frame f)
{
	return (f.flags & PRIORITY) != 0 ? 5 : 0;
}

static bool finish_block(struct identity *id)
{
	struct slice block = contents(&id->block);
	struct bytes edited = {};
	append(&edited, take(&block, priority_size(id->first)));
	bool is_valid = distrust(block, &edited);
	if (id->first.stream > id->newest) { // otherwise it has trailers
		id->newest = id->first.stream;
		append(&edited, contents(&id->field));
	}
	if (is_valid)
		send_block(id, contents(&edited));
	clear(&edited);
	clear(&id->block);
	id->is_in_block = false;
	return is_valid;
}

// remove_padding expects the payload of the HEADERS frame in the block.
static bool remove_padding(struct identity *id)
{
	struct bytes *b = &id->block;
	if ((id->first.flags & PADDED) != 0) {
		if (b->length == 0 || b->data[0] >= b->length)
			return false;
		b->length -= 1 + b->data[0];
		memmove(b->data, b->data + 1, b->length);
	}
	return b->length >= priority_size(id->first);
}

static bool on_frame_header(struct identity *id, struct frame f)
{
	if (id->is_in_block) {
		id->size += HEADER_SIZE + f.length;
		return f.type == CONTINUATION && f.stream == id->first.stream && id->size <= MAX_BLOCK;
	}
	if (f.type == HEADERS) {
		id->is_in_block = true;
		id->first = f;
		id->size = f.length;
		return id->size <= MAX_BLOCK;
	}
	if (f.type == CONTINUATION || f.type == PUSH_PROMISE)
		return false;
	incoming_append(id->filter.envoy, (struct slice){id->scanner.header, HEADER_SIZE});
	return true;
}

static bool edit(struct identity *id, struct piece p)
{
	struct frame f = id->scanner.frame;
	if (p.ends_header && !on_frame_header(id, f))
		return false;
	if (!id->is_in_block) {
		if (p.place != IN_HEADER)
			incoming_append(id->filter.envoy, p.bytes);
		return true;
	}
	if (p.place == IN_PAYLOAD)
		append(&id->block, p.bytes);
	if (!p.ends_frame)
		return true;
	if (f.type == HEADERS && !remove_padding(id))
		return false;
	return (f.flags & END_HEADERS) == 0 || finish_block(id);
}

static bool edit_buffer(struct identity *id)
{
	bool is_valid = true;
	struct slices input;
	get_slices(&id->filter, &INCOMING, &input);
	for (size_t i = 0; i < input.count; i++)
		while (is_valid && input.items[i].length > 0)
			is_valid = edit(id, scan(&id->scanner, &input.items[i]));
	release_slices(&input);
	return is_valid;
}

static bool choose_mode(struct identity *id)
{
	struct envoy_connection *envoy = id->filter.envoy;
	struct slice state = {};
	if (!connection_state(envoy, text(NEEDED_STATE), &state) || !equals(state, "y")) {
		id->mode = PASSING;
		return true;
	}
	if (!connection_state(envoy, text(VALUE_STATE), &state))
		return false;
	append_field(&id->field, text(NAME), state);
	id->mode = EDITING;
	return true;
}

static enum filter_status identity_read(struct filter *f, size_t length, bool)
{
	struct identity *id = (struct identity *)f;
	bool is_valid = id->mode != NEW || choose_mode(id);
	if (id->mode == EDITING) {
		is_valid = edit_buffer(id);
		incoming_drain(f->envoy, length);
		if (id->scanner.is_other_protocol)
			id->mode = PASSING;
	}
	if (is_valid)
		return CONTINUE;
	connection_close(f->envoy, CLOSE_WITH_RESET);
	return STOP;
}

static void identity_destroy(struct filter *f)
{
	struct identity *id = (struct identity *)f;
	clear(&id->field);
	clear(&id->block);
}

const struct filter_kind IDENTITY_FILTER = {
	.name = "identity",
	.size = sizeof(struct identity),
	.read = identity_read,
	.destroy = identity_destroy,
};

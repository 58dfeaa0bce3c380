#include "status.h"

#include "frames.h"

const struct status CONNECTION_LOST = {"14", "the connection to the server was lost", "UC"};
const struct status CONNECTION_CANCELED = {"14", "the server closed the connection with CANCEL", "UC-cancel"};
const struct status DEADLINE_PASSED = {"4", "the server reset the stream at its deadline", "UR"};

const struct status *status_of_reset(uint32_t code)
{
	static const struct status canceled = {"1", "the server reset the stream with CANCEL", "UR"};
	static const struct status denied = {"7", "the server reset the stream with INADEQUATE_SECURITY", "UR"};
	static const struct status exhausted = {"8", "the server reset the stream with ENHANCE_YOUR_CALM", "UR"};
	static const struct status internal = {"13", "the server reset the stream", "UR"};
	static const struct status refused = {"14", "the server reset the stream with REFUSED_STREAM", "UR"};
	switch (code) {
	case CANCEL:
		return &canceled;
	case INADEQUATE_SECURITY:
		return &denied;
	case ENHANCE_YOUR_CALM:
		return &exhausted;
	case REFUSED_STREAM:
		return &refused;
	default:
		return &internal;
	}
}

void append_trailers(struct bytes *b, uint32_t stream, const struct status *s)
{
	struct bytes block = {};
	append_field(&block, text("grpc-status"), text(s->code));
	append_field(&block, text("grpc-message"), text(s->message));
	append_field(&block, text(CUT_HEADER), text(s->flag));
	append_frame(b, (struct frame){.type = HEADERS, .flags = END_STREAM | END_HEADERS, .stream = stream}, contents(&block));
	clear(&block);
}

static thread_local struct {
	uint64_t connection;
	const struct status *status;
} last_reset;

void record_reset(uint64_t connection, const struct status *s)
{
	last_reset.connection = connection;
	last_reset.status = s;
}

const struct status *recorded_reset(uint64_t connection)
{
	return last_reset.connection == connection ? last_reset.status : nullptr;
}

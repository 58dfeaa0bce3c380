-- Loads the shared object in OBJECT from memory. Later, dlopen finds it by its name, LIBRARY. Envoy runs this script on
-- its main thread, where an error rejects the resource, and then on each worker.
local ffi = require("ffi")
ffi.cdef [[
  int memfd_create(const char *name, unsigned flags);
  long write(int fd, const void *data, size_t length);
  void *dlopen(const char *path, int flags);
  const char *dlerror(void);
  const char *strerror(int error);
]]
local C = ffi.C
local MFD_CLOEXEC, RTLD_NOW, RTLD_NOLOAD, RTLD_NODELETE = 1, 2, 4, 0x1000
local dlopen, dlerror = C.dlopen, C.dlerror -- looking up a function clears the error

local function fail(step, cause)
  error(step .. " failed: " .. ffi.string(cause), 0)
end

if dlopen(LIBRARY, RTLD_NOW + RTLD_NOLOAD) ~= nil then return end

-- The file stays open, because dlopen would take another file with the same path for this one.
local file = C.memfd_create(LIBRARY, MFD_CLOEXEC)
if file < 0 then fail("memfd_create", C.strerror(ffi.errno())) end
if C.write(file, OBJECT, #OBJECT) ~= #OBJECT then fail("write", C.strerror(ffi.errno())) end
if dlopen("/proc/self/fd/" .. file, RTLD_NOW + RTLD_NODELETE) == nil then fail("dlopen", dlerror()) end

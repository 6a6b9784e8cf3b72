// provideFile lets the Go program read one file. Skiff reads its CA from a file, and a browser has
// no file system: wasm_exec.js only defines a global fs whose methods fail.
export function provideFile(path, text) {
  const content = new TextEncoder().encode(text);
  const unread = new Map(); // by file descriptor
  const refuse = fs.open;
  let lastDescriptor = 2; // standard error

  fs.open = (name, flags, mode, done) => {
    if (name !== path) return refuse(name, flags, mode, done);
    lastDescriptor++;
    unread.set(lastDescriptor, content);
    done(null, lastDescriptor);
  };
  fs.read = (descriptor, buffer, offset, length, position, done) => {
    const rest = unread.get(descriptor);
    const part = rest.subarray(0, length);
    buffer.set(part, offset);
    unread.set(descriptor, rest.subarray(length));
    done(null, part.length);
  };
  fs.close = (descriptor, done) => {
    unread.delete(descriptor);
    done(null);
  };
}

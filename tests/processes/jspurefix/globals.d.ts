// What member.js gets from Node.js and jspurefix. The type check of `make check` runs without both.
// deno-lint-ignore-file no-explicit-any

declare const require: any;
declare const process: any;

declare module "jspurefix" {
  type UntypedClass = new (...values: any[]) => Record<string, any>;
  export const AsciiSession: UntypedClass, EmptyLogFactory: UntypedClass, SessionLauncher: UntypedClass;
}

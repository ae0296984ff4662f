// Types for the part of js-yaml that the console uses; the package has none.
declare module 'js-yaml' {
  export class YAMLException extends Error {
    constructor(reason: string)
    reason: string
    mark?: { line: number; column: number }
  }
  export interface Schema {
    readonly name?: string
  }
  export interface ParserState {
    /** `null` for an alias. */
    kind: string | null
    result: unknown
  }
  export const JSON_SCHEMA: Schema
  export function load(
    text: string,
    options?: { schema?: Schema; listener?: (event: string, state: ParserState) => void },
  ): unknown
  export function dump(
    value: unknown,
    options?: { schema?: Schema; lineWidth?: number; noRefs?: boolean; quotingType?: '"' | "'" },
  ): string
}

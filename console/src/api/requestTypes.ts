// The types of the request bodies for each resource kind, looked up in the generated schema by the kind's name.
import type { components, operations } from './schema'
import type { KindName } from './types'

export type Schemas = components['schemas']

/** `dr-plan` becomes `DrPlan`. */
type PascalCase<Name extends string> = Name extends `${infer Head}-${infer Rest}`
  ? `${Capitalize<Head>}${PascalCase<Rest>}`
  : Capitalize<Name>

/** `dr-plan` becomes `dr_plan`. */
type SnakeCase<Name extends string> = Name extends `${infer Head}-${infer Rest}`
  ? `${Head}_${SnakeCase<Rest>}`
  : Name

/** For each kind that has one, the schema whose name is the kind's followed by `Suffix`. */
type SchemasByKind<Suffix extends string> = {
  [
    K in KindName as `${PascalCase<K>}${Suffix}` extends keyof Schemas ? K : never
  ]: Schemas[`${PascalCase<K>}${Suffix}` & keyof Schemas]
}

type Drafts = SchemasByKind<'Draft'>
type Patches = SchemasByKind<'Patch'>

export type CreatableKind = keyof Drafts
export type PatchableKind = keyof Patches

export type Draft<K extends CreatableKind> = Drafts[K]

/** The generator marks a field with a default as required, although a request may leave it out. All fields of these have one. */
type SchemaWithDefaults = Schemas[
  | 'BalancerBackendTls'
  | 'BalancerHealthCheck'
  | 'BalancerProtection'
  | 'MemberHealth'
  | 'ProfileSpec'
  | 'TieringPolicySpec']

type WithOptionalDefaults<T> = T extends SchemaWithDefaults
  ? Partial<T>
  : T extends object
    ? { [Field in keyof T]: WithOptionalDefaults<T[Field]> }
    : T

/** The spec of a new object. */
export type Spec<K extends CreatableKind> = WithOptionalDefaults<Drafts[K]['spec']>

export type Patch<K extends PatchableKind> = Patches[K]

/** A merge patch of a spec: `null` resets a field, and a list replaces the whole list. */
export type SpecPatch<K extends PatchableKind> = WithOptionalDefaults<
  NonNullable<Patches[K]['spec']>
>

type OperationId<K extends KindName, Verb extends string> = `${SnakeCase<Verb>}_${SnakeCase<K>}`

/** The body of `POST OBJECT/VERB`, or `never` if the kind has no such verb. */
export type VerbBody<K extends KindName, Verb extends string> =
  OperationId<K, Verb> extends infer Id extends keyof operations
    ? operations[Id] extends { requestBody?: never }
      ? Record<string, never>
      : operations[Id] extends { requestBody?: { content: { 'application/json': infer Body } } }
        ? Body
        : never
    : never

/**
 * Turns each field of `Value` that `Shape` lacks into `never`, at any depth. TypeScript reports unknown fields only in
 * an object literal, not in a variable or a spread, and most fields of a spec are optional.
 */
export type KnownFields<Value, Shape> = Value extends readonly (infer Item)[]
  ? readonly KnownFields<Item, Extract<Shape, readonly unknown[]>[number]>[]
  : Value extends object
    ? {
        [Field in keyof Value]: [FieldType<Shape, Field>] extends [never]
          ? never
          : KnownFields<Value[Field], FieldType<Shape, Field>>
      }
    : Value

/** The type of a field in those members of the union `Shape` that have it. */
type FieldType<Shape, Field> = Shape extends object
  ? Field extends keyof Shape
    ? Shape[Field]
    : never
  : never

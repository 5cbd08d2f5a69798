-- For link notes: run this on the primary of lab, in the database postgres.
BEGIN;
CREATE SCHEMA IF NOT EXISTS quorate_link;
CREATE SEQUENCE IF NOT EXISTS quorate_link.notes_conflicts;
GRANT USAGE ON SCHEMA quorate_link TO PUBLIC;
GRANT USAGE ON SEQUENCE quorate_link.notes_conflicts TO PUBLIC;

CREATE OR REPLACE FUNCTION quorate_link.resolve_20335848() RETURNS trigger LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp AS $body$
BEGIN
  IF TG_OP IN ('DELETE', 'TRUNCATE') THEN
    RAISE 'rows of % cannot be deleted, because three clusters write to it', TG_TABLE_NAME
      USING HINT = 'Mark the row as deleted instead.';
  ELSIF TG_NAME = 'zz_quorate_stamp' OR current_query() IS NOT NULL
    OR current_setting('session_replication_role') <> 'replica' THEN
    IF TG_OP = 'UPDATE' AND (NEW."id") <> (OLD."id") THEN
      RAISE 'the key of % cannot change, because three clusters write to it', TG_TABLE_NAME;
    END IF;
    NEW."updated_at" := greatest(clock_timestamp(), OLD."updated_at" + interval '1 microsecond');
    NEW."updated_in" := 'lab';
    -- The array fetches TOASTed values, which an update would otherwise not send.
    RETURN (ARRAY[NEW])[1];
  ELSIF TG_OP = 'INSERT' THEN
    SELECT t."updated_at", t."updated_in" INTO OLD."updated_at", OLD."updated_in" FROM ONLY "public"."notes" t WHERE (t."id") = (NEW."id");
    IF NOT FOUND THEN
      IF pg_trigger_depth() > 1 THEN
        RETURN NEW;
      END IF;
      -- The other subscription may be inserting the same row.
      EXECUTE (
        SELECT format('INSERT INTO %s (%s) OVERRIDING SYSTEM VALUE VALUES (%s) ON CONFLICT (%s) DO NOTHING',
          TG_RELID::regclass, string_agg(quote_ident(attname), ', '), string_agg(format('($1).%I', attname), ', '), '"id"')
        FROM pg_attribute WHERE attrelid = TG_RELID AND attnum > 0 AND NOT attisdropped AND attgenerated = ''
      ) USING NEW;
      SELECT t."updated_at", t."updated_in" INTO OLD."updated_at", OLD."updated_in" FROM ONLY "public"."notes" t WHERE (t."id") = (NEW."id");
    END IF;
  END IF;
  IF (NEW."updated_at", NEW."updated_in" COLLATE "C") > (OLD."updated_at", OLD."updated_in") THEN
    IF TG_OP = 'UPDATE' THEN
      RETURN NEW;
    END IF;
    -- This fires the trigger again, which then compares with the locked row.
    EXECUTE 'UPDATE ONLY "public"."notes" t SET ' || (
      SELECT string_agg(format('%1$I = ($1).%1$I', attname), ', ') FROM pg_attribute
      WHERE attrelid = TG_RELID AND attnum > 0 AND NOT attisdropped
        AND attgenerated = '' AND attidentity <> 'a'
    ) || ' WHERE (t."id") = (($1)."id")' USING NEW;
  END IF;
  RETURN NULL;
END
$body$;
CREATE OR REPLACE TRIGGER zz_quorate_merge BEFORE INSERT OR UPDATE ON "public"."notes"
  FOR EACH ROW EXECUTE FUNCTION quorate_link.resolve_20335848();
ALTER TABLE "public"."notes" ENABLE REPLICA TRIGGER zz_quorate_merge;
CREATE OR REPLACE TRIGGER zz_quorate_stamp BEFORE INSERT OR UPDATE OR DELETE ON "public"."notes"
  FOR EACH ROW EXECUTE FUNCTION quorate_link.resolve_20335848();
CREATE OR REPLACE TRIGGER zz_quorate_truncate BEFORE TRUNCATE ON "public"."notes"
  FOR EACH STATEMENT EXECUTE FUNCTION quorate_link.resolve_20335848();
COMMIT;

-- The domains that the status may have to mention, so that it reads none of the others. Store.NotableMailRoutings repeats
-- the condition.
CREATE INDEX mail_domain_notable ON mail_domain (name)
WHERE move = 'waiting' OR coalesce(filter, former_filter) IS NOT NULL
    OR instr(mx, iif(send_only, '"here":true', '"here":false')) OR instr(mx, '"doubt"') OR instr(mx, '"unsteady"');
